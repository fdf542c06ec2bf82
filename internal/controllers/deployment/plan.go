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
	rollback     *undo // nil if there is none
	status       appsv1.DeploymentStatus
	requeueAfter time.Duration
}

// planner computes a plan. It modifies copies, so that later steps see earlier
// changes.
type planner struct {
	state
	d    *appsv1.Deployment
	all  []*appsv1.ReplicaSet // copies, oldest first
	old  []*appsv1.ReplicaSet
	new  *appsv1.ReplicaSet // nil if it does not exist yet
	made bool               // new must be created
	rest time.Duration      // until the rollout may continue
	do   actions
	// abandoned is the ReplicaSet of the template if it has failed twice. new is then the ReplicaSet that runs instead.
	abandoned *appsv1.ReplicaSet
}

// plan computes the next actions. It is a pure function of the state.
func plan(s state) (actions, error) {
	p := &planner{state: s, d: s.deployment.DeepCopy()}
	for _, rs := range s.sets {
		p.all = append(p.all, rs.DeepCopy())
	}
	slices.SortFunc(p.all, byAge)
	for _, rs := range p.all {
		if p.new == nil && sameTemplate(&rs.Spec.Template, &p.d.Spec.Template) {
			p.new = rs
		} else {
			p.old = append(p.old, rs)
		}
	}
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
	if record := rollback.RecordOf(p.d); record.Pinned {
		return p.followRecord(record)
	}
	if auto(p.d) {
		p.followReapplied()
		p.markComplete()
		p.restartProgress()
	}
	scalable := rolling(p.d) || p.only() != nil // Recreate cannot spread replicas over several ReplicaSets
	switch {
	case p.d.Spec.Paused:
		p.keepRevision()
		p.scale()
		p.cleanUp()
		p.status(false)
		return nil
	case scalable && p.resized():
		p.keepRevision()
		p.scale()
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
	if p.complete(&p.d.Status) {
		p.cleanUp()
	}
	p.status(true)
	if auto(p.d) {
		p.rollBack()
	}
	return nil
}

// resized reports whether the deployment was scaled after its ReplicaSets were
// last scaled.
func (p *planner) resized() bool {
	return slices.ContainsFunc(active(p.all), func(rs *appsv1.ReplicaSet) bool {
		n, ok := annotated(rs, desiredKey)
		return ok && n != number(p.d.Spec.Replicas)
	})
}

func active(sets []*appsv1.ReplicaSet) []*appsv1.ReplicaSet {
	var out []*appsv1.ReplicaSet
	for _, rs := range sets {
		if number(rs.Spec.Replicas) > 0 {
			out = append(out, rs)
		}
	}
	return out
}

// newest returns the revision for the current template.
func (p *planner) newest() int64 {
	n := int64(0)
	for _, rs := range p.old {
		n = max(n, revision(rs))
	}
	return n + 1
}

// keepRevision updates the annotations of the existing new ReplicaSet.
func (p *planner) keepRevision() {
	if p.new == nil {
		return
	}
	annotate(p.new, p.d, p.newest())
	p.new.Spec.MinReadySeconds = p.d.Spec.MinReadySeconds
	p.copyRevision()
	if progressing(&p.d.Status) == nil && tracksProgress(p.d) {
		p.noteFound()
	}
}

// noteFound begins the progress of a rollout whose ReplicaSet exists already.
func (p *planner) noteFound() {
	p.progress(corev1.ConditionTrue, "FoundNewReplicaSet", fmt.Sprintf("Found new replica set %q", p.new.Name))
}

// ensureNew plans the ReplicaSet of the current template if it does not exist.
func (p *planner) ensureNew() error {
	if p.new != nil {
		p.keepRevision()
		return nil
	}
	rs, err := fresh(p.d, p.newest())
	if err != nil {
		return err
	}
	p.new = rs
	p.made = true
	p.all = append(p.all, rs)
	p.copyRevision()
	if tracksProgress(p.d) {
		p.progress(corev1.ConditionTrue, "NewReplicaSetCreated", fmt.Sprintf("Created new replica set %q", rs.Name))
	}
	return nil
}

// copyRevision copies the new ReplicaSet's revision to the deployment.
func (p *planner) copyRevision() {
	want := p.new.Annotations[revisionKey]
	if p.d.Annotations[revisionKey] == want {
		return
	}
	p.do.annotations = maps.Clone(p.d.Annotations)
	if p.do.annotations == nil {
		p.do.annotations = map[string]string{}
	}
	p.do.annotations[revisionKey] = want
}

// resize changes the size of a ReplicaSet.
func (p *planner) resize(rs *appsv1.ReplicaSet, to int32) {
	from := number(rs.Spec.Replicas)
	rs.Spec.Replicas = &to
	annotateSize(rs, p.d)
	if from != to {
		p.do.scaled = append(p.do.scaled, scaling{rs.Name, from, to})
	}
}

// sizes returns the sum of the ReplicaSets' desired replicas.
func sizes(sets []*appsv1.ReplicaSet) int32 {
	n := int32(0)
	for _, rs := range sets {
		n += number(rs.Spec.Replicas)
	}
	return n
}

// settled reports whether the ReplicaSet controller has observed the current
// size of a ReplicaSet, so that the status reflects it.
func settled(rs *appsv1.ReplicaSet) bool { return rs.Status.ObservedGeneration >= rs.Generation }

// population returns how many pods a ReplicaSet has or is about to have.
func population(rs *appsv1.ReplicaSet) int32 {
	return max(number(rs.Spec.Replicas), rs.Status.Replicas)
}

// lasting returns how many available pods a ReplicaSet will certainly keep. The
// result is 0 until the ReplicaSet controller has observed the current size,
// because that controller may still be deleting pods that the new size would
// keep.
func lasting(rs *appsv1.ReplicaSet) int32 {
	if !settled(rs) {
		return 0
	}
	return min(number(rs.Spec.Replicas), rs.Status.AvailableReplicas)
}

// room returns by how many pods one ReplicaSet may grow. Pods that a ReplicaSet
// has to delete count until they are gone, and no ReplicaSet grows while the
// size of another ReplicaSet has not been observed. So the surge limit holds at
// all times.
func (p *planner) room(grows *appsv1.ReplicaSet) int32 {
	surge, _ := limits(p.d)
	total := int32(0)
	for _, rs := range p.all {
		if !settled(rs) {
			return 0
		}
		total += population(rs)
	}
	most := number(p.d.Spec.Replicas) + surge
	return max(0, min(most-total, number(p.d.Spec.Replicas)-number(grows.Spec.Replicas)))
}

// roll plans the next step of a rolling update: it scales the new ReplicaSet up
// as far as the surge allows, and the old ReplicaSets down as far as the
// availability allows.
func (p *planner) roll() (err error) {
	if p.rest, err = p.held(); err != nil || p.rest > 0 {
		return err
	}
	size := number(p.new.Spec.Replicas)
	want := number(p.d.Spec.Replicas)
	switch room := p.room(p.new); {
	case size > want:
		p.resize(p.new, want)
	case room > 0 || p.made: // create the ReplicaSet with its annotations, even if it is empty
		p.resize(p.new, size+room)
	}
	p.shrinkOld()
	return nil
}

// held returns how long the rollout must still pause after its first step, which
// created the first pods of the new ReplicaSet. If the user pauses the
// deployment right after changing its template, old and new pods must run side
// by side. The time of the first step is derived from the age of these pods, so
// a rollback to pods that still run is not delayed.
func (p *planner) held() (time.Duration, error) {
	sideBySide := !p.made && number(p.new.Spec.Replicas) != 0 && len(active(p.old)) > 0
	if p.hold <= 0 || !sideBySide {
		return 0, nil
	}
	pods, err := p.pods(p.new)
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
		began = p.new.CreationTimestamp.Time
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

// shrinkOld scales the old ReplicaSets down: first by the pods that are not
// available, and then by available pods as far as the availability allows.
func (p *planner) shrinkOld() {
	old := active(p.old)
	if len(old) == 0 {
		return
	}
	_, unavailable := limits(p.d)
	least := number(p.d.Spec.Replicas) - unavailable
	missing := number(p.new.Spec.Replicas) - lasting(p.new)
	budget := sizes(p.all) - least - missing
	if budget <= 0 {
		return
	}
	for _, rs := range old {
		if n := min(budget, number(rs.Spec.Replicas)-lasting(rs)); n > 0 && settled(rs) {
			p.resize(rs, number(rs.Spec.Replicas)-n)
			budget -= n
		}
	}
	available := int32(0)
	for _, rs := range p.all {
		available += lasting(rs)
	}
	budget = min(budget, available-least)
	for _, rs := range old {
		if n := min(budget, number(rs.Spec.Replicas)); n > 0 {
			p.resize(rs, number(rs.Spec.Replicas)-n)
			budget -= n
		}
	}
}

// recreate scales the old ReplicaSets to 0, waits until none of their pods is
// running, and then scales up the new ReplicaSet.
func (p *planner) recreate() error {
	p.keepRevision()
	if old := active(p.old); len(old) > 0 {
		for _, rs := range old {
			p.resize(rs, 0)
		}
		return nil
	}
	if ended, err := p.ended(p.old); err != nil || !ended {
		return err
	}
	if err := p.ensureNew(); err != nil {
		return err
	}
	if p.made || number(p.new.Spec.Replicas) != number(p.d.Spec.Replicas) {
		p.resize(p.new, number(p.d.Spec.Replicas))
	}
	return nil
}

// ended reports whether no pod of some empty ReplicaSets runs or will run.
func (p *planner) ended(sets []*appsv1.ReplicaSet) (bool, error) {
	for _, rs := range sets {
		if !settled(rs) {
			return false, nil
		}
		pods, err := p.pods(rs)
		if err != nil {
			return false, err
		}
		for _, pod := range pods {
			if !podstate.Done(pod) {
				return false, nil
			}
		}
	}
	return true, nil
}

// cleanUp deletes old ReplicaSets above the revision history limit.
func (p *planner) cleanUp() {
	if p.d.Spec.RevisionHistoryLimit == nil || p.abandoned != nil {
		return
	}
	var alive []*appsv1.ReplicaSet
	needed := rollback.RecordOf(p.d).Revisions()
	for _, rs := range p.old {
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
	for _, rs := range p.all {
		if p.made && rs == p.new {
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
