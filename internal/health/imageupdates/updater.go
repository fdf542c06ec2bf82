package imageupdates

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// checkEvery is the time between two checks of a workload.
	checkEvery = 24 * time.Hour
	// resumeAfter is when a daily check that was interrupted begins anew.
	resumeAfter = time.Hour
	// stepEvery is the longest time between two steps while the feature is in use, and stepGap the shortest.
	stepEvery = time.Minute
	stepGap   = 2 * time.Second
)

// Writer changes workloads.
type Writer interface {
	Update(ctx context.Context, obj api.Object) (api.Object, error)
}

// Recorder records Events.
type Recorder interface {
	Event(about api.Object, eventType, reason, message string)
}

// Updater runs the daily check and the automatic updates.
type Updater struct {
	*Checker
	Writer Writer
	Points Points
	Events Recorder
	Log    *slog.Logger
}

// Run works until ctx ends. Call it only on the leader. While the feature is not in use, it only waits for a change.
func (u Updater) Run(ctx context.Context) error {
	for pause := stepGap; wake.Sleep(ctx, pause); {
		pause = stepGap
		err := guard.Call(u.Log, func() error { return u.stepAndWait(ctx) })
		if err != nil && ctx.Err() == nil {
			u.Log.Warn("update images failed", "err", err)
			pause = stepEvery
		}
	}
	return nil
}

func (u Updater) stepAndWait(ctx context.Context) error {
	snap, err := u.snapshot(ctx)
	if err != nil {
		return err
	}
	inUse, err := u.step(ctx, snap)
	if err != nil {
		return err
	}
	if inUse {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, stepEvery)
		defer cancel()
	}
	u.awaitChange(ctx, snap)
	return nil
}

func (u Updater) snapshot(ctx context.Context) (*store.Snapshot, error) {
	return u.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
}

// awaitChange waits until the settings, a result or a workload with the annotation have changed since a snapshot. It also
// returns if the watch has fallen behind.
func (u Updater) awaitChange(ctx context.Context, since *store.Snapshot) {
	w, err := u.Store.Watch(ctx, store.AnyOf(slices.Concat(resources, []string{settings.Key.Resource, results})...), since.Revision())
	if err != nil {
		return
	}
	defer w.Stop()
	matters := func(e store.Event) bool {
		if e.Key().Resource == settings.Key.Resource {
			return e.Key() == settings.Key
		}
		return e.Key().Resource == results || mayOptIn(e.New) || mayOptIn(e.Old)
	}
	for {
		events, _, err := w.Next(ctx)
		if err != nil || slices.ContainsFunc(events, matters) {
			return
		}
	}
}

// step does what is due, and reports whether the feature is in use.
func (u Updater) step(ctx context.Context, snap *store.Snapshot) (inUse bool, err error) {
	s, revision, err := record.Read[state](snap, stateKey)
	if err != nil {
		return true, err
	}
	if err := u.resume(ctx, s.Stopped); err != nil { // after a failure, or for a former leader
		return true, err
	}
	stored, err := storedResults(snap)
	if err != nil {
		return true, err
	}
	if err := u.deleteObsolete(ctx, stored); err != nil {
		return true, err
	}
	daily := settings.Read(snap).DailyImageCheck
	asking := optedIn(snap)
	if !daily && len(asking) == 0 && s.Current == nil && len(s.Stopped) == 0 {
		if revision != 0 {
			err = record.Delete(ctx, u.Store, stateKey)
		}
		return false, err
	}
	busy, err := u.follow(ctx, snap, s.Current)
	if err != nil {
		return true, err
	}
	switch {
	case !daily && !s.NextCheck.IsZero():
		err = u.changeState(ctx, func(s *state) { *s = state{Current: s.Current, Stopped: s.Stopped, LastNamespace: s.LastNamespace} })
	case daily && isDue(s.NextCheck) && len(u.Nodes.Nodes()) > 0:
		err = u.checkAll(ctx, snap)
	default:
		err = u.checkDue(ctx, asking, stored, daily)
	}
	if err != nil || busy || len(asking) == 0 {
		return true, err
	}
	return true, u.beginNext(ctx, s)
}

func (u Updater) changeState(ctx context.Context, edit func(*state)) error {
	return record.Update(ctx, u.Store, stateKey, state{}, edit)
}

// isDue reports whether a time has come. A time that only a wrong clock can have stored is due as well.
func isDue(t time.Time) bool {
	now := time.Now()
	return !t.After(now) || wallclock.Ahead(t.Add(-checkEvery), now)
}

// checkAll is the daily check. It leaves out the workloads that wait for the end of a rate limit.
func (u Updater) checkAll(ctx context.Context, snap *store.Snapshot) error {
	began := time.Now()
	schedule := func(after time.Duration, checking bool) error {
		return u.changeState(ctx, func(s *state) {
			s.NextCheck = began.Add(after)
			s.Checking = checking
		})
	}
	if err := schedule(resumeAfter, true); err != nil {
		return err
	}
	list := slices.DeleteFunc(workloads(snap, "", func(*api.Record) bool { return true }), func(w *workload) bool {
		r, err := w.stored()
		return err == nil && !isDue(r.Retry)
	})
	if err := u.checkAndSave(ctx, list); err != nil {
		return err
	}
	return schedule(checkEvery, false)
}

// checkDue repeats the checks that have failed for a temporary reason. It also checks the workloads that have opted in:
// after a change of their images, and every day unless the daily check does.
func (u Updater) checkDue(ctx context.Context, asking []*workload, stored []storedResult, daily bool) error {
	var due []*workload
	for _, w := range asking {
		r, err := w.stored()
		if err != nil {
			return err
		}
		changed := r.Fingerprint != w.fingerprint() && !w.rollsOut()
		old := !daily && !r.Checked.IsZero() && isDue(r.Checked.Add(checkEvery))
		if !r.Retry.IsZero() {
			continue // a failed check waits for its retry, below
		}
		if changed || old {
			due = append(due, w)
		}
	}
	for _, s := range stored {
		watched := s.workload != nil && s.workload.watched()
		retryDue := !s.Retry.IsZero() && isDue(s.Retry)
		if watched && retryDue {
			due = append(due, s.workload)
		}
	}
	return u.checkAndSave(ctx, byNamespace(due))
}

func (u Updater) checkAndSave(ctx context.Context, list []*workload) error {
	return u.check(ctx, list, func(w *workload, r result) error { return u.save(ctx, w, r) })
}

// mayBegin reports whether a workload has opted in, and its window is open.
func (w *workload) mayBegin() bool {
	policy, _ := autoupdate.Of(w) // obstacle reports the errors
	return policy.Enabled && policy.Open(time.Now())
}
