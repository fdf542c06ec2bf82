// Package level numbers what a cluster may write: to its log, its snapshots, its objects and its
// sessions. The replicated state holds the cluster's level. `wherry cluster upgrade --finish`
// raises it when all members and nodes understand the new one, and nothing lowers it. Until then,
// every program writes only what the older version can read, so the way back to that version
// remains open.
package level

import (
	"fmt"
	"strconv"
)

// Level is a level of a cluster, or the newest one that a program understands.
type Level uint32

const (
	// Base is the level of versions that know no levels.
	Base Level = 1
	// Checked makes programs that are older than the cluster's level refuse its data. Versions at
	// Base check only the format number in member.json, which is the level.
	Checked Level = 2
	// Counters allows store commands that add to counters (store.Add), and so the enforcement of
	// ResourceQuotas.
	Counters Level = 2
	// Finalizers allows the finalizer on Services of type LoadBalancer, which older versions would
	// never remove.
	Finalizers Level = 2

	// Newest is the newest level that this version understands. New clusters start with it.
	Newest = Counters
)

// Annotation is the annotation of a Node with the newest level that its noded understands.
const Annotation = "internal.wherry/level"

// Parse returns the level in s, or Base if s is empty or not a level: older versions announce none.
func Parse(s string) Level {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return Base
	}
	return Announced(uint32(n))
}

// Announced returns the level in a message. Older versions leave the field at 0.
func Announced(n uint32) Level { return max(Base, Level(n)) }

// String returns the level as a decimal number.
func (l Level) String() string { return strconv.FormatUint(uint64(l), 10) }

// Check returns an error if a program that understands levels up to l is too old for a cluster.
func (l Level) Check(cluster Level) error {
	if l >= cluster {
		return nil
	}
	return fmt.Errorf("this version is too old: it understands level %d, and the cluster has level %d; "+
		"install the version that the cluster's other machines run", l, cluster)
}
