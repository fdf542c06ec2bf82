// Package backupworker runs the jobs of package job on a node: it backs up, restores and drills the
// node's volumes. It has no schedule and stores no key.
package backupworker

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"sync"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// Volumes is what a Worker needs of storage.Storage.
type Volumes interface {
	MountVolume(ctx context.Context, v *corev1.PersistentVolume) (*local.Tree, error)
	FillVolume(ctx context.Context, v *corev1.PersistentVolume, origin string, write func(*local.Tree) error) error
}

// Worker runs the jobs of one node.
type Worker struct {
	Node    string
	Local   *local.Driver
	Volumes Volumes
	// Pods returns the node's pods with their status, and Exec runs a hook in a container.
	Pods func() []*corev1.Pod
	Exec func(ctx context.Context, podUID, container string, command []string) error
	// CacheDir is on the disk of the volumes, and holds restic's cache during a job. HooksDir is in memory, and has a file with
	// the outstanding hooks of each namespace.
	CacheDir, HooksDir string
	// Background lowers the priority of restic, see sandbox.Command.
	Background func(pid int) error
	Log        *slog.Logger

	// running is read-locked by each job. backingUp allows one backup per namespace, also while the job of a former leader is ending.
	running   sync.RWMutex
	backingUp keyed.Locks
}

// Run cleans up after a killed noded. When ctx ends, it waits for the jobs, so that no volume stays frozen.
func (w *Worker) Run(ctx context.Context, ready func()) error {
	w.removeCache(w.CacheDir)
	w.resumeHooks(ctx, ready)
	<-ctx.Done()
	w.running.Lock()
	defer w.running.Unlock()
	return nil
}

// volume is a volume during a job.
type volume struct {
	job.Volume
	repository restic.Repository
	result     *job.Result
	tree       *local.Tree
}

// RunJob runs a job, and returns one result for each volume, or one result for a probe. Each volume must
// have an Object with a claimRef. files serves the repositories if they are in a directory of another node.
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
	results, list := make([]job.Result, len(j.Volumes)), make([]*volume, len(j.Volumes))
	for i, v := range j.Volumes {
		list[i] = &volume{Volume: v, result: &results[i], repository: restic.Repository{Location: j.Location, Remote: files,
			Name: v.Repository, Password: v.Password, KeyID: v.KeyID, Memory: j.Memory, Cache: cache, Background: w.Background}}
	}
	if j.Kind == job.Backup && len(list) > 0 {
		w.backup(ctx, list, j.MaxPause)
	}
	for _, v := range list {
		switch j.Kind {
		case job.Backup:
		case job.Restore:
			v.result.Fail(w.restore(ctx, v))
		case job.Drill:
			v.result.Fail(w.drill(ctx, v))
		default:
			v.result.Fail(fmt.Errorf("unknown kind of job %q: upgrade noded", j.Kind))
		}
		v.result.HasData = w.Local.Has(claims.Handle(v.Object))
	}
	return results
}

// newCache returns a new directory, or "" if the disk has no room. Without a cache, restic only needs more requests.
func (w *Worker) newCache() string {
	dir := beneath.Join(w.CacheDir, rand.Text())
	if w.Local.Ready() != nil || !w.Local.HasRoom() || os.MkdirAll(dir, 0o700) != nil {
		return ""
	}
	return dir
}

func (w *Worker) removeCache(dir string) {
	if err := os.RemoveAll(dir); err != nil {
		w.Log.Warn("remove the cache of a backup failed", "err", err)
	}
	_ = unix.Rmdir(w.CacheDir) // fails, as intended, while other jobs run
}
