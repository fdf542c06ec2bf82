package autorollback

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Each attempt to take snapshots is an outage, so attempts are rare and few.
const (
	firstRetry = time.Hour
	maxOutages = 4
)

// refusalTime is how long a snapshot may be refused. The default class is created a moment after the definitions.
const refusalTime = 20 * time.Second

// leastSnapshotTime is the time that snapshots get even under a shorter progress deadline.
const leastSnapshotTime = 10 * time.Minute

func (p *planner) stepStopping() {
	u := p.next.record.Update
	if p.seen.hasPods(u.Ordinal) {
		return
	}
	volumes, err := p.storage.volumesOf(u, u.Ordinal)
	if err != nil {
		p.snapshotFailed(err)
		return
	}
	u.Volumes = append(u.Volumes, volumes...)
	u.Phase = rollback.Snapshotting
	u.Since = p.seen.timestamp()
}

func (p *planner) stepSnapshotting() {
	u := p.next.record.Update
	var missing error
	for i := range u.Volumes {
		v := &u.Volumes[i]
		if v.Snapshot == "" || v.Content != "" {
			continue
		}
		data, err := snapshots.Find(p.seen.state, p.seen.GetNamespace(), v.Snapshot)
		switch {
		case err == nil && data.Volume == v.Name:
			v.Content = data.Content
			v.Taken = p.seen.timestamp()
			continue
		case err == nil:
			p.snapshotFailed(fmt.Errorf("snapshot %s is of another volume", v.Snapshot))
			return
		case errors.Is(err, apierr.ErrNotFound):
			p.next.take = append(p.next.take, *v)
		case p.gaveUp(v.Snapshot):
			p.snapshotFailed(fmt.Errorf("the snapshot of claim %s has failed: %w", v.Claim, err))
			return
		}
		missing = fmt.Errorf("the snapshot of claim %s was not taken in time: %w", v.Claim, err)
	}
	switch {
	case missing == nil:
		u.Started = append(u.Started, u.Ordinal)
		u.Phase = rollback.Running
		p.next.resetDeadline()
		p.next.record.Delay = nil
	case p.seen.elapsed(u.Since) > max(p.seen.Deadline, leastSnapshotTime):
		p.snapshotFailed(missing)
	}
}

// gaveUp reports whether the driver has stopped trying to take a snapshot.
func (p *planner) gaveUp(name string) bool {
	s, err := snapshots.Get(p.seen.state, p.seen.GetNamespace(), name)
	if err != nil {
		return false
	}
	content, err := snapshots.GetContent(p.seen.state, snapshots.ContentName(s))
	if err != nil {
		return snapshots.Problem(s) != "" && p.seen.elapsed(p.next.record.Update.Since) > refusalTime
	}
	return snapshots.Failed(content) || !snapshots.Local(content)
}

// snapshotFailed starts the old pods again, and puts the next attempt off.
func (p *planner) snapshotFailed(why error) {
	r := &p.next.record
	outages := 1
	if r.Delay != nil {
		outages += r.Delay.Outages
	}
	r.Delay = &rollback.Delay{
		Revision: r.Update.To,
		Problem:  messages.Shorten(why.Error(), maxProblem),
		Since:    p.seen.timestamp(),
		Outages:  outages,
	}
	if outages < maxOutages {
		r.Delay.Retry = p.seen.timestamp().Add(backoff.Delay(firstRetry, 24*time.Hour, outages-1))
	}
	p.next.note(corev1.EventTypeWarning, "UpdateWaiting", "The old revision starts again: %s", r.Delay.Problem)
	p.next.cancelStop()
}
