package backupworker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// maxTogether limits the restic processes that run at the same time while volumes are frozen.
const maxTogether = 3

// inTwoPasses backs up the volumes while pods write, and then, frozen, the volumes that have changed since
// began.
func (w *Worker) inTwoPasses(ctx context.Context, list []*volume, began time.Time, maxPause time.Duration) {
	var changed []*volume
	for _, v := range list {
		complete := v.firstPass(ctx)
		written := touchChanged(v.tree, began)
		if written || !complete {
			changed = append(changed, v)
		}
	}
	changed = healthy(changed)
	for len(changed) > 0 {
		if err := w.secondPass(ctx, changed, maxPause); err != nil {
			for _, v := range changed {
				v.result.Note = "only the first pass"
				v.result.Inconsistent = err.Error()
			}
			return
		}
		// The first pass of another volume fits this second pass only if the volume is still unchanged.
		late := touchOthers(healthy(list), changed, began)
		if len(late) == 0 {
			return
		}
		changed = append(changed, late...)
	}
}

// firstPass backs up a volume that is in use. The backup is not complete if it has failed, or if files have
// vanished meanwhile.
func (v *volume) firstPass(ctx context.Context) (complete bool) {
	summary, err := v.repository.Backup(ctx, restic.Source{Device: v.tree.Device(), Tag: job.FirstPass})
	v.result.Snapshot = summary
	if !errors.Is(err, restic.ErrIncomplete) {
		v.result.Fail(err)
	}
	return err == nil
}

// touchOthers calls touchChanged for the volumes that are not in except, and returns those that have changed.
func touchOthers(list, except []*volume, since time.Time) []*volume {
	var changed []*volume
	for _, v := range list {
		if slices.Contains(except, v) {
			continue
		}
		written := touchChanged(v.tree, since)
		if written {
			changed = append(changed, v)
		}
	}
	return changed
}

// gate holds back the restic processes of a second pass until the volumes are frozen.
type gate struct {
	// arrived gets a value from each restic that has opened its repository.
	arrived chan struct{}
	open    chan struct{}
}

func (g gate) wait(ctx context.Context) error {
	wake.Signal(g.arrived).Send()
	wake.Wait(ctx, g.open, nil)
	return ctx.Err()
}

// secondPass backs up frozen volumes. To shorten the freeze, restic opens its repository before it.
func (w *Worker) secondPass(ctx context.Context, list []*volume, maxPause time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel(nil)
	g := gate{arrived: make(chan struct{}, len(list)), open: make(chan struct{})}
	slots := make(chan struct{}, maxTogether)
	summaries := make([]restic.Summary, len(list))
	for i, v := range list {
		running.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			summary, err := v.backUpChanges(ctx, g)
			if err != nil {
				cancel(err)
			}
			summaries[i] = summary
		})
	}
	for range min(len(list), maxTogether) {
		if !wake.Wait(ctx, g.arrived, nil) {
			return context.Cause(ctx)
		}
	}
	tooLong := fmt.Errorf("the changes could not be saved within a pause of %v: raise the setting "+
		"backup-max-pause, or let the node clone volumes, by dm-snapshot, XFS or btrfs", maxPause)
	paused, err := w.Local.Freezer.Frozen(trees(list), func() error {
		began := time.Now()
		timer := time.AfterFunc(maxPause, func() { cancel(tooLong) })
		defer timer.Stop()
		close(g.open)
		running.Wait() // no restic may outlive the freeze
		if time.Since(began) > maxPause {
			cancel(tooLong)
		}
		return context.Cause(ctx)
	})
	if err != nil {
		return err
	}
	for i, v := range list {
		summaries[i].Added += v.result.Snapshot.Added
		v.result.Snapshot = summaries[i]
		v.result.Note = pauseNote("in two passes", paused)
	}
	return nil
}

// backUpChanges backs up what has changed since the first pass. It has a normal priority, because pods wait.
func (v *volume) backUpChanges(ctx context.Context, g gate) (restic.Summary, error) {
	repository := v.repository
	repository.Background = nil
	return repository.Backup(ctx, restic.Source{
		Device: v.tree.Device(),
		Tag:    job.Consistent,
		Parent: v.result.Snapshot.ID,
		Ready:  g.wait,
	})
}
