package autorollback

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// stepWithoutData follows a rollout that the workload's own controller carries out, and returns to the last good template if no
// further pod becomes available within the deadline.
func (p *planner) stepWithoutData() {
	r := &p.next.record
	if r.Update != nil && p.seen.allAvailable(r.Update.To) { // also if the template has changed again
		p.next.complete()
	}
	if r.Current == "" {
		r.Current = p.seen.servingRevision()
	}
	switch {
	case p.seen.wanted == "":
		return
	case p.seen.wanted == r.Current || r.Rejected():
		if r.Update != nil && r.Failure != nil && r.Update.To == r.Failure.Revision { // a person has ended the second attempt
			p.next.forgetFailure()
		}
		r.Update = nil
		return
	case r.Update == nil || r.Update.To != p.seen.wanted:
		r.Update = &rollback.Update{ID: p.seen.id, To: p.seen.wanted, Phase: rollback.Running}
	}
	u := r.Update
	u.From = r.Current
	wasOverdue := u.Overdue
	switch {
	case p.seen.allAvailable(u.To):
		p.next.complete()
	case !p.stalled():
	case p.seen.template(u.From) != nil:
		u.Cause = rollback.Overdue
		u.Undone = u.To
		p.finishRollback()
	case !wasOverdue:
		p.next.note(corev1.EventTypeWarning, "RollbackRefused",
			"Revision %s has exceeded the progress deadline, but there is no good revision to return to", u.To)
	}
}

// stalled runs the progress deadline of an update without data, and reports whether the deadline has passed.
//
// A Deployment must also have missed the deadline in its status. Kubernetes counts more events as progress, and `kubectl rollout
// status` has to fail before the template returns. The status alone would not do, since it may be that of an earlier rollout.
func (p *planner) stalled() bool {
	u := p.next.record.Update
	available := p.seen.availableOf(u.To)
	if available > u.Available {
		u.Available = available
		p.next.resetDeadline()
	}
	_, partition, end := p.seen.Ordinals()
	late := p.overdue(available < (end-partition)*p.seen.PodsPerOrdinal())
	u.Overdue = late && !p.seen.StatusAwaitsDeadline()
	return u.Overdue
}

// availableOf counts the available pods of a revision, without the ordinals that are no longer wanted.
func (o *observation) availableOf(revision string) int {
	first, _, end := o.Ordinals()
	return o.available(func(at rollback.Place) bool {
		return at.Revision == revision && first <= at.Ordinal && at.Ordinal < end
	})
}

// allAvailable reports whether the workload wants pods, and has all of them available with a revision.
func (o *observation) allAvailable(revision string) bool {
	return o.Replicas > 0 && o.availableOf(revision) >= o.Replicas
}

// servingRevision returns the last good revision of a workload whose rollouts were not followed, or "". That is the earlier
// revision with the most available pods, or else the revision of the template once it has an available pod.
func (o *observation) servingRevision() string {
	pods := map[string]int{}
	for _, pod := range o.own {
		if o.isAvailable(pod) {
			pods[pod.Revision]++
		}
	}
	if len(pods) > 1 && !o.allAvailable(o.wanted) {
		delete(pods, o.wanted)
	}
	if len(pods) == 0 {
		return ""
	}
	return slices.MaxFunc(slices.Sorted(maps.Keys(pods)), func(a, b string) int {
		return cmp.Or(cmp.Compare(pods[a], pods[b]), cmp.Compare(o.revisions[a].number, o.revisions[b].number))
	})
}
