package deployment

import (
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// state is the input of a plan. It is shared and must not be modified.
type state struct {
	deployment *appsv1.Deployment
	// sets holds the ReplicaSets that the deployment controls.
	sets []*appsv1.ReplicaSet
	// pods returns the pods of a ReplicaSet. It is called only during a rollout.
	pods  func(rs *appsv1.ReplicaSet) ([]*corev1.Pod, error)
	now   time.Time
	dates *wallclock.Dates
	// hold is how long a rolling update pauses after its first step.
	hold time.Duration
}

// scaling records a change of a ReplicaSet's size for Events.
type scaling struct {
	set      string
	from, to int32
}

// actions holds the changes of one reconciliation step.
type actions struct {
	create *appsv1.ReplicaSet
	update []*appsv1.ReplicaSet
	remove []*appsv1.ReplicaSet
	scaled []scaling
	// annotations holds the deployment's new annotations, if they must change.
	annotations  map[string]string
	status       appsv1.DeploymentStatus
	requeueAfter time.Duration
}

// planner computes a plan. It modifies copies, so that later steps see earlier
// changes.
type planner struct {
	state
	d     *appsv1.Deployment
	owned *ownedSets
	rest  time.Duration // until the rollout may continue
	do    actions
}

// plan computes the next actions. It is a pure function of the state.
func plan(s state) (actions, error) {
	d := s.deployment.DeepCopy()
	p := &planner{state: s, d: d, owned: newOwnedSets(d, s)}
	if err := p.step(); err != nil {
		return actions{}, err
	}
	p.collect()
	return p.do, nil
}

// step plans the next step for the deployment's current situation.
func (p *planner) step() error {
	if p.d.DeletionTimestamp != nil {
		p.status(false)
		return nil
	}
	p.notePause()
	switch record := rollback.RecordOf(p.d); {
	case record.Data && record.Pinned:
		return p.followRecord(record)
	case record.Current != "":
		p.heedRecord(record)
	}
	scalable := rolling(p.d) || p.owned.only() != nil // Recreate cannot spread replicas over several ReplicaSets
	switch {
	case p.d.Spec.Paused:
		p.keepRevision()
		p.owned.scale()
		p.cleanUp()
		p.status(false)
		return nil
	case scalable && p.owned.resized():
		p.keepRevision()
		p.owned.scale()
		p.status(false)
		return nil
	case rolling(p.d):
		if err := p.ensureNew(); err != nil {
			return err
		}
		if err := p.roll(); err != nil {
			return err
		}
	default:
		if err := p.recreate(); err != nil {
			return err
		}
	}
	if complete(p.d, &p.d.Status) {
		p.cleanUp()
	}
	p.status(true)
	return nil
}

// keepRevision updates the annotations of the existing new ReplicaSet.
func (p *planner) keepRevision() {
	if p.owned.new == nil {
		return
	}
	annotate(p.owned.new, p.d, p.owned.newest())
	p.owned.new.Spec.MinReadySeconds = p.d.Spec.MinReadySeconds
	p.copyRevision()
	if progressing(&p.d.Status) == nil && tracksProgress(p.d) {
		p.noteFound()
	}
}

// noteFound begins the progress of a rollout whose ReplicaSet exists already.
func (p *planner) noteFound() {
	p.progress(corev1.ConditionTrue, "FoundNewReplicaSet", fmt.Sprintf("Found new replica set %q", p.owned.new.Name))
}

// ensureNew plans the ReplicaSet of the current template if it does not exist.
func (p *planner) ensureNew() error {
	if p.owned.new != nil {
		p.keepRevision()
		return nil
	}
	rs, err := fresh(p.d, p.owned.newest())
	if err != nil {
		return err
	}
	p.owned.add(rs)
	p.copyRevision()
	if tracksProgress(p.d) {
		p.progress(corev1.ConditionTrue, "NewReplicaSetCreated", fmt.Sprintf("Created new replica set %q", rs.Name))
	}
	return nil
}

// copyRevision copies the new ReplicaSet's revision to the deployment.
func (p *planner) copyRevision() {
	want := p.owned.new.Annotations[revisionKey]
	if p.d.Annotations[revisionKey] == want {
		return
	}
	p.do.annotations = maps.Clone(p.d.Annotations)
	if p.do.annotations == nil {
		p.do.annotations = map[string]string{}
	}
	p.do.annotations[revisionKey] = want
}

// roll plans the next step of a rolling update: it scales the new ReplicaSet up
// as far as the surge allows, and the old ReplicaSets down as far as the
// availability allows.
func (p *planner) roll() (err error) {
	if p.rest, err = p.held(); err != nil || p.rest > 0 {
		return err
	}
	size := number(p.owned.new.Spec.Replicas)
	want := number(p.d.Spec.Replicas)
	switch room := p.owned.room(p.owned.new); {
	case size > want:
		p.owned.resize(p.owned.new, want)
	case room > 0 || p.owned.made: // create the ReplicaSet with its annotations, even if it is empty
		p.owned.resize(p.owned.new, size+room)
	}
	p.owned.shrinkOld()
	return nil
}

// held returns how long the rollout must still pause after its first step, which
// created the first pods of the new ReplicaSet. If the user pauses the
// deployment right after changing its template, old and new pods must run side
// by side. The time of the first step is derived from the age of these pods, so
// a rollback to pods that still run is not delayed.
func (p *planner) held() (time.Duration, error) {
	sideBySide := !p.owned.made && number(p.owned.new.Spec.Replicas) != 0 && len(active(p.owned.old)) > 0
	if p.hold <= 0 || !sideBySide {
		return 0, nil
	}
	pods, err := p.pods(p.owned.new)
	if err != nil {
		return 0, err
	}
	var began time.Time
	for _, pod := range pods {
		if !podstate.Active(pod) {
			continue
		}
		if t := pod.CreationTimestamp.Time; began.IsZero() || t.Before(began) {
			began = t
		}
	}
	if began.IsZero() {
		began = p.owned.new.CreationTimestamp.Time
	}
	// Timestamps have a resolution of one second. More than the full time remains
	// only if the clock was set back.
	full := p.hold + time.Second
	left := began.Add(full).Sub(p.now)
	if left > full {
		return 0, nil
	}
	return max(left, 0), nil
}

// recreate scales the old ReplicaSets to 0, waits until none of their pods is
// running, and then scales up the new ReplicaSet.
func (p *planner) recreate() error {
	p.keepRevision()
	if old := active(p.owned.old); len(old) > 0 {
		for _, rs := range old {
			p.owned.resize(rs, 0)
		}
		return nil
	}
	if ended, err := p.owned.ended(p.owned.old); err != nil || !ended {
		return err
	}
	if err := p.ensureNew(); err != nil {
		return err
	}
	if p.owned.made || number(p.owned.new.Spec.Replicas) != number(p.d.Spec.Replicas) {
		p.owned.resize(p.owned.new, number(p.d.Spec.Replicas))
	}
	return nil
}

// cleanUp deletes old ReplicaSets above the revision history limit.
func (p *planner) cleanUp() {
	if p.d.Spec.RevisionHistoryLimit == nil || p.owned.abandoned != nil {
		return
	}
	var alive []*appsv1.ReplicaSet
	needed := rollback.RecordOf(p.d).Revisions()
	for _, rs := range p.owned.old {
		if rs.DeletionTimestamp == nil && !slices.Contains(needed, rs.Name) {
			alive = append(alive, rs)
		}
	}
	extra := len(alive) - int(*p.d.Spec.RevisionHistoryLimit)
	if extra <= 0 {
		return
	}
	slices.SortStableFunc(alive, func(a, b *appsv1.ReplicaSet) int { return int(revision(a) - revision(b)) })
	for _, rs := range alive[:extra] {
		if rs.Status.Replicas == 0 && number(rs.Spec.Replicas) == 0 && settled(rs) {
			p.do.remove = append(p.do.remove, rs)
		}
	}
}

// collect adds all changes of the copies to the actions.
func (p *planner) collect() {
	p.do.scaled = p.owned.scaled
	for _, rs := range p.owned.all {
		if p.owned.made && rs == p.owned.new {
			p.do.create = rs
			continue
		}
		for _, was := range p.sets {
			if was.UID == rs.UID && !equality.Semantic.DeepEqual(was, rs) {
				p.do.update = append(p.do.update, rs)
			}
		}
	}
}
