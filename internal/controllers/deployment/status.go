package deployment

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/reconcile"
)

// These reasons of the condition Progressing affect later decisions.
const (
	reasonDone     = "NewReplicaSetAvailable"
	reasonUpdated  = "ReplicaSetUpdated"
	reasonTooLate  = "ProgressDeadlineExceeded"
	reasonPaused   = "DeploymentPaused"
	reasonResumed  = "DeploymentResumed"
	reasonNotMade  = "ReplicaSetCreateError"
	reasonMinimum  = "MinimumReplicasAvailable"
	reasonTooFew   = "MinimumReplicasUnavailable"
	textMinimum    = "Deployment has minimum availability."
	textTooFew     = "Deployment does not have minimum availability."
	noDeadline     = math.MaxInt32
	secondsOfGrace = time.Second
)

func condition(s *appsv1.DeploymentStatus, t appsv1.DeploymentConditionType) *appsv1.DeploymentCondition {
	for i := range s.Conditions {
		if s.Conditions[i].Type == t {
			return &s.Conditions[i]
		}
	}
	return nil
}

func progressing(s *appsv1.DeploymentStatus) *appsv1.DeploymentCondition {
	return condition(s, appsv1.DeploymentProgressing)
}

func drop(s *appsv1.DeploymentStatus, t appsv1.DeploymentConditionType) {
	s.Conditions = slices.DeleteFunc(s.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == t })
}

// set writes a condition if its status or reason changed. The transition time
// changes only with the status.
func set(s *appsv1.DeploymentStatus, c appsv1.DeploymentCondition) {
	if old := condition(s, c.Type); old != nil {
		if old.Status == c.Status && old.Reason == c.Reason {
			return
		}
		if old.Status == c.Status {
			c.LastTransitionTime = old.LastTransitionTime
		}
	}
	drop(s, c.Type)
	s.Conditions = append(s.Conditions, c)
}

func newCondition(
	at time.Time, t appsv1.DeploymentConditionType, status corev1.ConditionStatus, reason, message string,
) appsv1.DeploymentCondition {
	now := metav1.Time{Time: at.Truncate(time.Second)}
	return appsv1.DeploymentCondition{Type: t, Status: status, Reason: reason, Message: message, LastUpdateTime: now,
		LastTransitionTime: now}
}

func (p *planner) progress(status corev1.ConditionStatus, reason, message string) {
	set(&p.d.Status, newCondition(p.now, appsv1.DeploymentProgressing, status, reason, message))
}

func tracksProgress(d *appsv1.Deployment) bool {
	return d.Spec.ProgressDeadlineSeconds != nil && *d.Spec.ProgressDeadlineSeconds != noDeadline
}

// notePause records pauses in the condition Progressing, because the progress
// deadline does not run during a pause.
func (p *planner) notePause() {
	if !tracksProgress(p.d) {
		return
	}
	c := progressing(&p.d.Status)
	if c != nil && c.Reason == reasonTooLate {
		return // keep the reported timeout
	}
	was := c != nil && c.Reason == reasonPaused
	if p.d.Spec.Paused && !was {
		p.progress(corev1.ConditionUnknown, reasonPaused, "Deployment is paused")
	}
	if !p.d.Spec.Paused && was {
		p.progress(corev1.ConditionUnknown, reasonResumed, "Deployment is resumed")
	}
}

// count returns the status with the current numbers of replicas and the
// condition Available.
func (p *planner) count() appsv1.DeploymentStatus {
	s := *p.d.Status.DeepCopy()
	s.ObservedGeneration = p.d.Generation
	s.Replicas = 0
	s.UpdatedReplicas = 0
	s.ReadyReplicas = 0
	s.AvailableReplicas = 0
	terminating := int32(0)
	known := true
	for _, rs := range p.owned.all {
		s.Replicas += rs.Status.Replicas
		s.ReadyReplicas += rs.Status.ReadyReplicas
		s.AvailableReplicas += rs.Status.AvailableReplicas
		if rs.Status.TerminatingReplicas == nil {
			known = known && p.owned.made && rs == p.owned.new
		} else {
			terminating += *rs.Status.TerminatingReplicas
		}
	}
	if current := cmp.Or(p.owned.abandoned, p.owned.new); current != nil {
		s.UpdatedReplicas = current.Status.Replicas
	}
	s.TerminatingReplicas = nil
	if known {
		s.TerminatingReplicas = &terminating
	}
	s.UnavailableReplicas = max(0, sizes(p.owned.all)-s.AvailableReplicas)
	_, unavailable := limits(p.d)
	if s.AvailableReplicas >= number(p.d.Spec.Replicas)-unavailable {
		set(&s, newCondition(p.now, appsv1.DeploymentAvailable, corev1.ConditionTrue, reasonMinimum, textMinimum))
	} else {
		set(&s, newCondition(p.now, appsv1.DeploymentAvailable, corev1.ConditionFalse, reasonTooFew, textTooFew))
	}
	return s
}

// complete reports whether a status shows a completed rollout.
func complete(d *appsv1.Deployment, s *appsv1.DeploymentStatus) bool {
	want := number(d.Spec.Replicas)
	allUpdatedAndAvailable := s.UpdatedReplicas == want && s.Replicas == want && s.AvailableReplicas == want
	return allUpdatedAndAvailable && s.ObservedGeneration >= d.Generation
}

// status computes the new status, including the progress if there is a rollout.
func (p *planner) status(rollout bool) {
	s := p.count()
	if rollout {
		p.updateProgressing(&s)
		p.failure(&s)
		p.do.requeueAfter = p.deadline(&s)
		p.do.requeueAfter = reconcile.Sooner(p.do.requeueAfter, p.rest)
	}
	p.do.status = s
}

// updateProgressing updates the condition Progressing.
func (p *planner) updateProgressing(s *appsv1.DeploymentStatus) {
	if !tracksProgress(p.d) {
		drop(s, appsv1.DeploymentProgressing)
		return
	}
	if p.owned.abandoned != nil {
		return // the rollout of the template remains a failure
	}
	was := progressing(&p.d.Status)
	if s.Replicas == s.UpdatedReplicas && was != nil && was.Reason == reasonDone {
		return // the rollout is complete; later pod failures do not restart it
	}
	what := fmt.Sprintf("Deployment %q", p.d.Name)
	if p.owned.new != nil {
		what = fmt.Sprintf("ReplicaSet %q", p.owned.new.Name)
	}
	switch {
	case complete(p.d, s):
		set(s, newCondition(p.now, appsv1.DeploymentProgressing, corev1.ConditionTrue, reasonDone, what+" has successfully progressed."))
	case advanced(&p.deployment.Status, s):
		c := newCondition(p.now, appsv1.DeploymentProgressing, corev1.ConditionTrue, reasonUpdated, what+" is progressing.")
		if was != nil && was.Status == corev1.ConditionTrue {
			c.LastTransitionTime = was.LastTransitionTime
		}
		drop(s, appsv1.DeploymentProgressing) // so that the update time changes
		set(s, c)
	case p.late(s):
		set(s, newCondition(p.now, appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTooLate, timedOut(what)))
	}
}

func timedOut(what string) string { return what + " has timed out progressing." }

// advanced reports whether a rollout made progress.
func advanced(old, s *appsv1.DeploymentStatus) bool {
	return s.UpdatedReplicas > old.UpdatedReplicas || s.Replicas-s.UpdatedReplicas < old.Replicas-old.UpdatedReplicas ||
		s.ReadyReplicas > old.ReadyReplicas || s.AvailableReplicas > old.AvailableReplicas
}

func (p *planner) late(s *appsv1.DeploymentStatus) bool {
	c := progressing(s)
	if c == nil || c.Reason == reasonDone {
		return false
	}
	return c.Reason == reasonTooLate || p.left(c) <= 0
}

// left returns the time until the progress deadline.
func (p *planner) left(c *appsv1.DeploymentCondition) time.Duration {
	progressed := p.dates.Past(string(p.d.UID), c.LastUpdateTime.Time, p.now)
	return progressed.Add(time.Duration(*p.d.Spec.ProgressDeadlineSeconds) * time.Second).Sub(p.now)
}

// deadline returns the time until the progress deadline must be checked; 0 means
// never.
func (p *planner) deadline(s *appsv1.DeploymentStatus) time.Duration {
	c := progressing(s)
	if !tracksProgress(p.d) || c == nil {
		return 0
	}
	if c.Reason == reasonDone || c.Reason == reasonTooLate || complete(p.d, s) { // the rollout has ended
		return 0
	}
	return max(0, p.left(c)) + secondsOfGrace
}

// failure copies the ReplicaFailure condition of a ReplicaSet that cannot create
// pods.
func (p *planner) failure(s *appsv1.DeploymentStatus) {
	sets := p.owned.old
	if p.owned.new != nil {
		sets = append([]*appsv1.ReplicaSet{p.owned.new}, sets...)
	}
	for _, rs := range sets {
		for _, c := range rs.Status.Conditions {
			if c.Type == appsv1.ReplicaSetReplicaFailure {
				set(s, appsv1.DeploymentCondition{
					Type: appsv1.DeploymentReplicaFailure, Status: c.Status, Reason: c.Reason, Message: c.Message,
					LastTransitionTime: c.LastTransitionTime, LastUpdateTime: c.LastTransitionTime,
				})
				return
			}
		}
	}
	drop(s, appsv1.DeploymentReplicaFailure)
}
