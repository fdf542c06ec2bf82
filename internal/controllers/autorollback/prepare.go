package autorollback

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// Each attempt to take snapshots is an outage, so attempts are rare and few.
const (
	firstRetry = time.Hour
	maxOutages = 4
)

// leastSnapshotTime is the time that snapshots get even under a shorter progress deadline.
const leastSnapshotTime = 10 * time.Minute

func (p *planner) stepStopping() {
	u := p.next.record.Update
	if p.seen.hasPods(u.Ordinal) {
		return
	}
	if err := p.point.beginMake(u); err != nil {
		p.snapshotFailed(err)
		return
	}
	u.Phase = rollback.Snapshotting
	u.Since = p.seen.timestamp()
}

func (p *planner) stepSnapshotting() {
	u := p.next.record.Update
	m, err := p.point.stepMake(u)
	switch {
	case err != nil:
		p.snapshotFailed(err)
	case m.missing == nil:
		u.Started = append(u.Started, u.Ordinal)
		u.Phase = rollback.Running
		p.next.resetDeadline()
		p.next.record.Delay = nil
	case p.seen.elapsed(u.Since) > max(p.seen.Deadline, leastSnapshotTime):
		p.snapshotFailed(m.missing)
	default:
		p.next.take = m.take
	}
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
