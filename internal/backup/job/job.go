// Package job is the protocol by which the control plane lets a node back up, restore and drill its volumes.
//
// A job is one call of Node.RunBackupJob, and ends with that call. If the repositories are in a directory of
// another node, restic's requests go to the member that sent the job, and from there to that node.
package job

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Kind says what a job does.
type Kind string

// The kinds of jobs.
const (
	// Probe checks that the machine can use the location.
	Probe Kind = "probe"
	// Backup backs up all volumes of the job, as of the same moment.
	Backup Kind = "backup"
	// Restore replaces the data of a volume, and Drill checks that this would work.
	Restore Kind = "restore"
	Drill   Kind = "drill"
)

// The tags of the volumes' snapshots.
const (
	// Consistent marks a snapshot of a clone or of a frozen volume.
	Consistent = "consistent"
	// FirstPass marks a snapshot of a volume that pods could write to.
	FirstPass = "first-pass"
)

// ClusterTag and the cluster's ID are the tag of the state's snapshots.
const ClusterTag = "cluster="

// OwnTag reports whether a tag marks a snapshot that a cluster has made.
func OwnTag(tag string) bool {
	return tag == Consistent || tag == FirstPass || strings.HasPrefix(tag, ClusterTag)
}

// StateRepository is the name of the repository with the cluster's state.
const StateRepository = "cluster"

// Job is a request to a node.
type Job struct {
	Kind     Kind
	Location restic.Location
	// Memory limits restic, in bytes. MaxPause limits how long volumes are frozen.
	Memory   int64
	MaxPause time.Duration
	Volumes  []Volume
	// Marker is a file that a probe must find in a shared directory. Exists says whether it must find a repository on a server.
	Marker string
	Exists bool
}

// Volume is a volume of the node, with the repository to use.
type Volume struct {
	Object                      *corev1.PersistentVolume
	Repository, Password, KeyID string
	// Snapshot is the backup to restore or drill.
	Snapshot string
}

// Result is the outcome for one volume, or of a probe.
type Result struct {
	// Error is empty after a success. Full means that the repository has no space, and Busy that pods still use the volume.
	Error      string
	Full, Busy bool
	// HasData says whether the node has data of the volume.
	HasData bool
	// Note describes what was done.
	Note string
	// Snapshot is the new backup. Inconsistent says why it does not show one moment, or is empty.
	Snapshot     restic.Summary
	Inconsistent string
	// Age is how long before the end of the job the volume was cloned. Without a clone, a backup may have data up to that end.
	Age time.Duration
	// Used is the space that the files take in the volume, in bytes.
	Used int64
}

// Fail records an error, unless err is nil.
func (r *Result) Fail(err error) {
	if err != nil {
		r.Error, r.Full, r.Busy = err.Error(), errors.Is(err, restic.ErrFull), errors.Is(err, apierr.ErrConflict)
	}
}

// Probe runs a job of that kind on this machine. node is the name of its node, or "" on a member.
func (j Job) Probe(ctx context.Context, node string) (r Result) {
	host, dir := j.Location.Directory()
	switch err := restic.CheckVersion(ctx); {
	case err != nil:
		r.Fail(err)
	case dir == "":
		// A node has no key for this repository. But a refusal of the key shows that the address and the login work.
		_, err := restic.Repository{Location: j.Location, Name: StateRepository, Password: rand.Text(), Memory: j.Memory}.ID(ctx)
		if !errors.Is(err, restic.ErrPassword) && (j.Exists || !errors.Is(err, restic.ErrMissing)) {
			r.Fail(err)
		}
	case host == "" || host == node:
		onRoot, err := restserver.Server(dir).Check(j.Marker)
		if r.Fail(err); err == nil && onRoot {
			r.Note = dir + " is on the disk of the system, so the backups would be lost with that disk: is another disk not mounted yet?"
		}
	}
	return r
}

// Together marks the backups of one job as not consistent unless all of its claims, whose number is given, show the moment. A restore
// then prefers an earlier moment for all of them.
func Together(results []Result, claims int) []Result {
	if len(results) < claims || slices.ContainsFunc(results, func(r Result) bool { return r.Error+r.Inconsistent != "" }) {
		for i, r := range results {
			results[i].Inconsistent = cmp.Or(r.Inconsistent, "another claim of its pod has no backup of the same moment")
		}
	}
	return results
}
