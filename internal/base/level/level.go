// Package level numbers the formats that a cluster may write to its log, snapshots, objects and
// sessions. The replicated state holds the cluster's level. `wherry cluster upgrade --finish`
// raises the level when all members and nodes support the new one; nothing lowers it. Until then,
// every program writes only formats that the older version can read, so a downgrade stays possible.
package level

import (
	"fmt"
	"strconv"
)

// Level is the level of a cluster, or the highest level that a program supports.
type Level uint32

const (
	// Base has the formats of the first version.
	Base Level = 1

	highest = Base
)

// testLevel is set by the linker for `make suite NAME=upgrade`, and empty in every other build.
var testLevel string

// Newest is the highest level that this program supports. New clusters start with it. Tests of
// upgrades add a level without new formats; nothing else may change Newest.
var Newest = func() Level {
	if testLevel != "" {
		return highest + 1
	}
	return highest
}()

// Annotation is the annotation of a Node with the highest level that its noded supports.
const Annotation = "internal.wherry/level"

// Parse returns the level in s, or Base if s is not a level, as for a Node that never connected.
func Parse(s string) Level {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return Base
	}
	return max(Base, Level(n))
}

// String returns the level as a decimal number.
func (l Level) String() string { return strconv.FormatUint(uint64(l), 10) }

// Check returns an error if a program that supports levels up to l is too old for a cluster.
func (l Level) Check(cluster Level) error {
	if l >= cluster {
		return nil
	}
	return fmt.Errorf("this version is too old: it supports level %d, and the cluster has level %d; "+
		"install the version that the cluster's other machines run", l, cluster)
}
