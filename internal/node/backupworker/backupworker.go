// Package backupworker runs the jobs of package job on a node: it backs up, restores and drills the node's
// volumes and directories. It has no schedule and stores no key.
package backupworker

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Volumes is what a Worker needs of storage.Data.
type Volumes interface {
	ReadVolume(ctx context.Context, v *corev1.PersistentVolume) (_ context.Context, done func(), err error)
	MountVolume(ctx context.Context, v *corev1.PersistentVolume) (*local.Tree, error)
	FillVolume(ctx context.Context, v *corev1.PersistentVolume, origin string, write func(*local.Tree) error) error
}

// Worker runs the jobs of one node.
type Worker struct {
	Node    string
	Local   *local.Driver
	Volumes Volumes
	// Pods returns the node's pods with their status, and Exec runs a hook in a container.
	Pods        func() []*corev1.Pod
	Exec        func(ctx context.Context, podUID, container string, command []string) error
	Directories *inplace.Directories
	// Pause is runtime.Runtime.PauseSandbox. Fenced returns the directories on which no pod of a namespace can start.
	Pause  func(podUID string) (resume func() error, err error)
	Fenced func(namespace string) []string
	// CacheDir is on the disk of the volumes, and holds restic's cache during a job.
	CacheDir string
	// HooksDir is in memory, and has a file with the outstanding hooks of each namespace.
	HooksDir string
	// Background lowers the priority of restic, see sandbox.Command.
	Background func(pid int) error
	Log        *slog.Logger

	// running is read-locked by each job.
	running sync.RWMutex
	// backingUp allows one backup per namespace, also while the job of a former leader is ending.
	backingUp keyed.Locks
}

// Run cleans up after a killed noded. When ctx ends, it waits for the jobs, so that no volume stays frozen.
func (w *Worker) Run(ctx context.Context, ready func()) error {
	w.removeCache(w.CacheDir)
	w.resumeHooks(ctx, ready)
	w.sweepDirectories(ctx)
	w.running.Lock()
	defer w.running.Unlock()
	return nil
}

// RunJob runs a job, and returns one result for each volume, or one result for a probe. Each volume must
// have a Directory, or an Object with a claimRef. files serves the repositories if they are in a directory of another node.
func (w *Worker) RunJob(ctx context.Context, j job.Job, files http.Handler) []job.Result {
	w.running.RLock()
	defer w.running.RUnlock()
	if j.Kind == job.Probe {
		return []job.Result{j.Probe(ctx, w.Node)}
	}
	if host, _ := j.Location.Directory(); host == "" || host == w.Node {
		files = nil
	}
	cache := w.newCache()
	defer w.removeCache(cache)
	results := make([]job.Result, len(j.Volumes))
	var list []*volume
	for i, v := range j.Volumes {
		repository := restic.Repository{
			Location:   j.Location,
			Remote:     files,
			Name:       v.Repository,
			Password:   v.Password,
			KeyID:      v.KeyID,
			Memory:     j.Memory,
			Cache:      cache,
			Background: w.Background,
		}
		list = append(list, &volume{Volume: v, repository: repository, result: &results[i]})
	}
	w.dispatch(ctx, j, list)
	for _, v := range claimed(list) {
		v.result.HasData = w.Local.Has(claims.Handle(v.Object))
	}
	for _, v := range directories(list) {
		hasFiles := v.result.HasData || v.result.Used > 0
		inRepository := v.result.Error == "" && v.Directory.Former == "" // former data come from the node, so they prove no backup
		if hasFiles && inRepository {
			if err := w.Directories.NoteSaved(v.Directory.Namespace, v.Directory.Path); err != nil {
				w.Log.Warn("note the backup of a directory failed", "path", v.Directory.Path, "err", err)
			}
		}
	}
	return results
}

// dispatch does the work that the job's kind names, and fills in the volumes' results.
func (w *Worker) dispatch(ctx context.Context, j job.Job, list []*volume) {
	switch j.Kind {
	case job.Backup:
		w.backup(ctx, list, j.MaxPause)
	case job.Restore:
		for _, v := range list {
			v.result.Fail(w.restore(ctx, v))
		}
	case job.Drill:
		for _, v := range list {
			v.result.Fail(w.drill(ctx, v))
		}
	default:
		failAll(list, fmt.Errorf("unknown kind of job %q: upgrade noded", j.Kind))
	}
}
