// Package job is the protocol by which the control plane lets a node back up, restore and drill its volumes.
//
// A job is one call of Node.RunBackupJob, and ends with that call. If the repositories are in a directory of
// another node, restic's requests go to the member that sent the job, and from there to that node.
package job

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Kind says what a job does.
type Kind string

// The kinds of jobs.
const (
	// Probe checks that the machine can use the location.
	Probe Kind = "probe"
	// Backup backs up all volumes of the job, see Volume.Group.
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
	// Marker is a file that a probe must find in a shared directory.
	Marker string
	// Exists says whether a probe must find a repository on a server.
	Exists bool
}

// Volume is a volume or a directory of the node, with the repository to use.
type Volume struct {
	// Either Object or Directory is set.
	Object                      *corev1.PersistentVolume
	Directory                   *Directory
	Repository, Password, KeyID string
	// Snapshot is the backup to restore or drill.
	Snapshot string
	// Group is the same for the volumes of a backup that must be of one moment, wherever they are in the job.
	// A node that can clone captures all groups at once.
	Group int32
}

// Directory is a directory of the node.
type Directory struct {
	Namespace, Path string
	// Mount is the mount point of the file system that has had the directory, or empty.
	Mount string
	// Bytes is the size of the backup to restore or drill, or 0 if unknown.
	Bytes int64
	// ID names a restore, which is not repeated once it has succeeded.
	ID string
	// Stamp describes the data that the restore replaces. Without it, the restore replaces no data.
	Stamp string
	// Former, if set, is the ID of an earlier restore, whose replaced data return instead of a backup.
	Former string
	// Foreign means that another node may have made the backup.
	Foreign bool
}

// Result is the outcome for one volume, or of a probe.
type Result struct {
	// Error is empty after a success.
	Error string
	// Full means that the repository has no space, and Busy that pods still use the volume.
	Full, Busy bool
	// HasData says whether the node has data of the volume.
	HasData bool
	// Note describes what was done.
	Note string
	// Snapshot is the new backup. Inconsistent says why it is not crash-consistent, or is empty.
	Snapshot     restic.Summary
	Inconsistent string
	// Age is how long before the end of the job the backup's data were captured, at the least.
	Age time.Duration
	// Used is the space that the files take in the volume, in bytes.
	Used int64
	// Mount is the mount point of a directory's file system.
	Mount string
}

// Fail records an error, unless err is nil.
func (r *Result) Fail(err error) {
	if err == nil {
		return
	}
	r.Error = err.Error()
	r.Full = errors.Is(err, restic.ErrFull)
	r.Busy = errors.Is(err, apierr.ErrConflict)
}

// Together marks the backups of one group as not consistent unless all of its claims, whose number is given,
// have a consistent backup. A restore then prefers an earlier moment for all of them.
func Together(results []Result, claims int) []Result {
	flawed := func(r Result) bool { return r.Error != "" || r.Inconsistent != "" }
	if len(results) == claims && !slices.ContainsFunc(results, flawed) {
		return results
	}
	for i, r := range results {
		results[i].Inconsistent = cmp.Or(r.Inconsistent, "another claim or directory of its application has no backup of the same moment")
	}
	return results
}
