package backupworker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// maxTogether limits the restic processes that run at the same time while volumes are frozen.
const maxTogether = 3

// backup backs up volumes of one namespace as of one moment. A volume that fails does not stop the others.
func (w *Worker) backup(ctx context.Context, list []*volume, maxPause time.Duration) {
	namespace := list[0].Object.Spec.ClaimRef.Namespace
	unlock, err := w.backingUp.Lock(ctx, namespace)
	if err != nil {
		for _, v := range list {
			v.result.Fail(err)
		}
		return
	}
	defer unlock()
	for _, v := range list {
		if v.result.Fail(w.mount(ctx, v)); v.tree != nil {
			defer v.tree.Close()
		}
	}
	if list = healthy(list); len(list) == 0 {
		return
	}
	ctx, cancel := withTimeLimit(ctx, list)
	defer cancel()
	err = w.withHooks(ctx, namespace, list, func(finishHooks func()) error { return w.capture(ctx, list, maxPause, finishHooks) })
	for _, v := range healthy(list) {
		v.result.Fail(err)
	}
}

// withTimeLimit limits a backup by the size of its data. Otherwise a huge sparse file would keep restic busy for days.
func withTimeLimit(ctx context.Context, list []*volume) (context.Context, context.CancelFunc) {
	const slowest = 256 << 10 // bytes per second
	limit := hooksTimeout + 30*time.Minute
	for _, v := range list {
		limit += time.Duration(v.result.Used/slowest) * time.Second
	}
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("not finished after %v: the line is slow, or a sparse file is huge", limit))
}

// mount sets v.tree, unless no pod has used the volume yet.
func (w *Worker) mount(ctx context.Context, v *volume) (err error) {
	v.tree, err = w.Volumes.MountVolume(ctx, v.Object)
	switch {
	case err == nil:
		if err := v.tree.Sync(); err != nil { // the common freeze would fail for all volumes
			return fmt.Errorf("the volume's file system has had errors; `wherry status` shows how to repair it: %w", err)
		}
		v.result.Used, err = v.tree.Used()
	case !errors.Is(err, fs.ErrNotExist):
	case metav1.HasAnnotation(v.Object.ObjectMeta, claims.HasData):
		err = errors.New("the volume's data are missing: `wherry backup restore` restores them")
	default:
		v.result.Note, err = "no data yet", nil
	}
	return err
}

// healthy returns the volumes that are mounted and have not failed.
func healthy(list []*volume) []*volume {
	return slices.DeleteFunc(slices.Clone(list), func(v *volume) bool { return v.tree == nil || v.result.Error != "" })
}

func trees(list []*volume) (out []*local.Tree) {
	for _, v := range list {
		out = append(out, v.tree)
	}
	return out
}

// capture backs up clones of the volumes, or else the volumes themselves.
func (w *Worker) capture(ctx context.Context, list []*volume, maxPause time.Duration, finishHooks func()) error {
	var began time.Time
	var clones []*os.File
	closeClones := func() {
		for _, f := range clones {
			f.Close()
		}
	}
	defer closeClones()
	// The freeze also ends the writes in progress, and protects mapped pages, so that every later write changes a ctime.
	paused, err := w.Local.Frozen(trees(list), func() error {
		time.Sleep(clockTick) // separates the times of earlier writes from those of later writes
		began = time.Now()
		for _, v := range list {
			if f, err := w.Local.Clone(v.tree); err == nil {
				clones = append(clones, f)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(clones) == len(list) {
		cloned := time.Now()
		finishHooks()
		err := w.Local.WhileRoom(ctx, func(ctx context.Context) error { return fromClones(ctx, list, clones, paused) })
		if age := time.Since(cloned); !errors.Is(err, local.ErrNoRoom) {
			for _, v := range list {
				v.result.Age = age
			}
			return err
		}
	}
	closeClones()
	for _, v := range list {
		v.result.Note = "in one pass, writers paused for " + paused.Round(time.Millisecond).String()
	}
	w.inTwoPasses(ctx, healthy(list), began, maxPause)
	return nil
}

func fromClones(ctx context.Context, list []*volume, clones []*os.File, paused time.Duration) error {
	for i, v := range list {
		t, err := local.MountCopy(clones[i])
		if err == nil {
			v.result.Snapshot, err = v.repository.Backup(ctx, restic.Source{Device: t.Device(), Tag: job.Consistent})
			err = errors.Join(err, t.Close(), clones[i].Close())
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		v.result.Note = "from a clone, writers paused for " + paused.Round(time.Millisecond).String()
		v.result.Fail(err)
	}
	return nil
}

// inTwoPasses backs up the volumes while pods write, and then, frozen, the volumes that have changed since began.
func (w *Worker) inTwoPasses(ctx context.Context, list []*volume, began time.Time, maxPause time.Duration) {
	var changed []*volume
	for _, v := range list {
		var err error
		v.result.Snapshot, err = v.repository.Backup(ctx, restic.Source{Device: v.tree.Device(), Tag: job.FirstPass})
		if touchChanged(v.tree, began) || err != nil {
			changed = append(changed, v)
		}
		if !errors.Is(err, restic.ErrIncomplete) { // files may vanish during this pass
			v.result.Fail(err)
		}
	}
	// A volume that has not changed shows the moment of the others' second pass too, unless it has changed by then.
	for changed = healthy(changed); len(changed) > 0; {
		if err := w.secondPass(ctx, changed, maxPause); err != nil {
			for _, v := range changed {
				v.result.Note, v.result.Inconsistent = "only the first pass", err.Error()
			}
			return
		}
		before := len(changed)
		for _, v := range healthy(list) {
			if !slices.Contains(changed, v) && touchChanged(v.tree, began) {
				changed = append(changed, v)
			}
		}
		if len(changed) == before {
			return
		}
	}
}

// secondPass backs up frozen volumes. restic opens its repository before the freeze, and has a normal priority because pods wait.
func (w *Worker) secondPass(ctx context.Context, list []*volume, maxPause time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel(nil)
	slots, opened, frozen := make(chan struct{}, maxTogether), make(chan struct{}, len(list)), make(chan struct{})
	snapshots := make([]restic.Summary, len(list))
	for i, v := range list {
		running.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			r, err := v.repository, error(nil)
			r.Background = nil
			snapshots[i], err = r.Backup(ctx, restic.Source{Device: v.tree.Device(), Tag: job.Consistent, Parent: v.result.Snapshot.ID,
				Ready: func(ctx context.Context) error {
					wake.Signal(opened).Send()
					wake.Wait(ctx, frozen, nil)
					return ctx.Err()
				}})
			if err != nil {
				cancel(err)
			}
		})
	}
	for range min(len(list), maxTogether) {
		if !wake.Wait(ctx, opened, nil) {
			return context.Cause(ctx)
		}
	}
	paused, err := w.Local.Frozen(trees(list), func() error {
		tooLong, began := fmt.Errorf("the changes could not be saved within a pause of %v: raise the setting backup-max-pause, "+
			"or keep the node's volumes on XFS or btrfs", maxPause), time.Now()
		defer time.AfterFunc(maxPause, func() { cancel(tooLong) }).Stop()
		close(frozen)
		if running.Wait(); time.Since(began) > maxPause { // no restic may outlive the freeze
			cancel(tooLong)
		}
		return context.Cause(ctx)
	})
	if err != nil {
		return err
	}
	for i, v := range list {
		snapshots[i].Added += v.result.Snapshot.Added
		v.result.Snapshot, v.result.Note = snapshots[i], "in two passes, writers paused for "+paused.Round(time.Millisecond).String()
	}
	return nil
}
