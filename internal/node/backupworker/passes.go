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
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// maxTogether limits the restic processes that run at the same time while volumes are frozen.
const maxTogether = 3

// passes backs up volumes that cannot be cloned.
type passes struct {
	worker   *Worker
	maxPause time.Duration
	// atMoment is called during each pause. The backups show the moment of the last call.
	atMoment func()
}

// settle follows the first passes: it backs up the volumes that have changed again, while no pod can write to them.
func (p passes) settle(ctx context.Context, list []*volume) {
	written := touchOthers(list, nil)
	changed := filter.Slice(healthy(list), func(v *volume) bool { return v.incomplete || slices.Contains(written, v) })
	// A pause does not protect the mapped pages of a directory, so the next backup must read these files again.
	defer func() { touchOthers(directories(changed), nil) }()
	for len(changed) > 0 {
		if err := p.second(ctx, changed); err != nil {
			for _, v := range changed {
				v.result.Note = "only the first pass"
				v.result.Inconsistent = err.Error()
			}
			return
		}
		// The first pass of another volume fits this second pass only if the volume is still unchanged.
		late := touchOthers(healthy(list), changed)
		if len(late) == 0 {
			return
		}
		changed = append(changed, late...)
	}
}

// firstPass backs up a volume that is in use. The backup is not complete if it has failed, or if files have
// vanished meanwhile.
func (v *volume) firstPass(ctx context.Context) {
	summary, err := v.repository.Backup(ctx, restic.Source{Volume: v.files(), Tag: job.FirstPass})
	v.result.Snapshot = summary
	if !errors.Is(err, restic.ErrIncomplete) {
		v.result.Fail(err)
	}
	v.incomplete = err != nil
}

// touchOthers calls touchChanged for the volumes that are not in except, and returns those that have changed.
func touchOthers(list, except []*volume) []*volume {
	var changed []*volume
	for _, v := range list {
		if slices.Contains(except, v) {
			continue
		}
		written := touchChanged(v.path(), v.began)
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

// whileStill calls do while no pod can write to the volumes, and returns for how long that was. Pods are paused first, because a
// process that waits for a frozen file system cannot be paused.
func (p passes) whileStill(list []*volume, do func() error) (time.Duration, error) {
	var frozen time.Duration
	paused, err := p.worker.whilePaused(list, p.maxPause, func() (err error) {
		time.Sleep(2 * clockTick) // separates the pods' last writes from later writes
		still := time.Now()
		p.atMoment()
		if frozen, err = p.worker.Local.Freezer.Frozen(trees(list), do); err != nil {
			return err
		}
		for _, v := range directories(list) {
			if written := touchChanged(v.path(), still); written {
				v.result.Inconsistent = "a program outside the namespace's pods has written to it meanwhile"
			}
		}
		return nil
	})
	return max(paused, frozen), err
}

// second backs up frozen volumes. To shorten the freeze, restic opens its repository before it.
func (p passes) second(ctx context.Context, list []*volume) error {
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
	tooLong := errTooLong(p.maxPause)
	if len(claimed(list)) > 0 {
		tooLong = fmt.Errorf("%w, or let the node clone volumes, by dm-snapshot, XFS or btrfs", tooLong)
	}
	paused, err := p.whileStill(list, func() error {
		began := time.Now()
		timer := time.AfterFunc(p.maxPause, func() { cancel(tooLong) })
		defer timer.Stop()
		close(g.open)
		running.Wait() // no restic may outlive the freeze
		if time.Since(began) > p.maxPause {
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
		Volume: v.files(),
		Tag:    job.Consistent,
		Parent: v.result.Snapshot.ID,
		Ready:  g.wait,
	})
}

func errTooLong(maxPause time.Duration) error {
	return fmt.Errorf("the changes could not be saved within a pause of %v: raise the setting backup-max-pause", maxPause)
}
