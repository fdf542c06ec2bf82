package workload

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/store"
)

// Scale creates or deletes interchangeable pods, so that n are active. It deletes pods in the order
// of Victims. An object that is being deleted keeps its pods, which the garbage collector deletes or
// orphans. Failed pods are replaced with exponential back-off, and only the newest of them stay.
func (s *Sync[T]) Scale(ctx context.Context, n int) error {
	if s.Object.GetDeletionTimestamp() != nil {
		return nil
	}
	active := s.Active()
	if n >= len(active) {
		return s.replenish(ctx, n-len(active))
	}
	related, err := s.related(active)
	if err != nil {
		return err
	}
	return s.Delete(ctx, Victims(active, related, time.Now())[:len(active)-n])
}

// maxFailed is how many failed pods stay, so that users can see why they failed.
const maxFailed = 3

// replenish creates the missing pods, and deletes old failed pods.
func (s *Sync[T]) replenish(ctx context.Context, missing int) error {
	failed, _ := split(s.Pods, func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodFailed && p.DeletionTimestamp == nil })
	slices.SortFunc(failed, func(a, b *corev1.Pod) int {
		return cmp.Or(b.CreationTimestamp.Compare(a.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	if missing > 0 && len(failed) > 0 && s.failing(failed[0].CreationTimestamp.Time) {
		place := strconv.FormatInt(s.Object.GetGeneration(), 10)
		s.resume = s.ReplaceIn(place)
		if s.resume > 0 {
			missing = 0
		} else {
			s.Replaced(place)
		}
	}
	err := s.Create(ctx, missing, func(int) *corev1.Pod { return s.NewPod() })
	if len(failed) > maxFailed {
		err = errors.Join(err, s.Delete(ctx, failed[maxFailed:]))
	}
	return err
}

// failing reports whether the newest failed pod was created recently, and no later pod has started.
func (s *Sync[T]) failing(created time.Time) bool {
	return time.Since(created).Abs() < forgetAfter && !slices.ContainsFunc(s.Pods, func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodRunning && p.CreationTimestamp.After(created)
	})
}

// related returns the active pods of all objects of the kind with the same owner, such as the
// ReplicaSets of a Deployment. Victims uses them to spread pods over the nodes.
func (s *Sync[T]) related(own []*corev1.Pod) ([]*corev1.Pod, error) {
	ref := metav1.GetControllerOfNoCopy(s.Object)
	if ref == nil {
		return own, nil
	}
	all := slices.Clone(own)
	for r := range s.Snapshot.OwnedBy(s.Object.GetNamespace(), string(ref.UID), s.kind.Resource) {
		if r.UID == string(s.Object.GetUID()) {
			continue
		}
		pods, err := store.Owned[*corev1.Pod](s.Snapshot, r.Namespace, r.UID, "pods")
		if err != nil {
			return nil, err
		}
		active, _ := split(pods, podstate.Active)
		all = append(all, active...)
	}
	return all, nil
}

// Victims sorts pods in order of deletion, least valuable first. related holds
// all pods that count for the spread over the nodes.
func Victims(pods, related []*corev1.Pod, now time.Time) []*corev1.Pod {
	podsOnNode := map[string]int{}
	for _, p := range related {
		if p.Spec.NodeName != "" {
			podsOnNode[p.Spec.NodeName]++
		}
	}
	out := slices.Clone(pods)
	slices.SortFunc(out, func(a, b *corev1.Pod) int {
		return cmp.Or(
			trueFirst(a.Spec.NodeName == "", b.Spec.NodeName == ""),
			cmp.Compare(phaseOrder(a), phaseOrder(b)),
			trueFirst(!podstate.Ready(a), !podstate.Ready(b)),
			cmp.Compare(deletionCost(a), deletionCost(b)),
			cmp.Compare(podsOnNode[b.Spec.NodeName], podsOnNode[a.Spec.NodeName]),
			youngerFirst(podstate.ReadySince(a), podstate.ReadySince(b), now),
			cmp.Compare(restarts(b), restarts(a)),
			youngerFirst(a.CreationTimestamp, b.CreationTimestamp, now),
			cmp.Compare(a.UID, b.UID),
		)
	})
	return out
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

func phaseOrder(p *corev1.Pod) int {
	switch p.Status.Phase {
	case corev1.PodPending:
		return 0
	case corev1.PodUnknown:
		return 1
	}
	return 2
}

func deletionCost(p *corev1.Pod) int32 {
	n, err := strconv.ParseInt(p.Annotations[corev1.PodDeletionCost], 10, 32)
	if err != nil {
		return 0
	}
	return int32(n)
}

// youngerFirst compares ages by powers of two, so that pods of about the same
// age are equal. A pod without a timestamp comes first.
func youngerFirst(a, b metav1.Time, now time.Time) int {
	if a.IsZero() || b.IsZero() {
		return trueFirst(a.IsZero(), b.IsZero())
	}
	return cmp.Compare(magnitude(now.Sub(a.Time)), magnitude(now.Sub(b.Time)))
}

func magnitude(age time.Duration) int {
	if age <= 0 {
		return -1
	}
	return int(math.Log2(float64(age)))
}

func restarts(p *corev1.Pod) int32 {
	n := int32(0)
	for _, c := range p.Status.ContainerStatuses {
		n = max(n, c.RestartCount)
	}
	for _, c := range p.Status.InitContainerStatuses {
		n = max(n, c.RestartCount)
	}
	return n
}

// ReplicaStatus returns the new status of a ReplicaSet or ReplicationController, and the time until
// it changes without an event: when the next pod has been ready for minReadySeconds, or failed pods may be
// replaced (0 means never).
// failure is the error of Scale; a *Failure sets the condition ReplicaFailure, and nil removes it.
func (s *Sync[T]) ReplicaStatus(
	old appsv1.ReplicaSetStatus, minReadySeconds int32, failure error,
) (appsv1.ReplicaSetStatus, time.Duration) {
	now := time.Now()
	out := *old.DeepCopy()
	requeueAfter := s.resume
	out.ObservedGeneration = s.Object.GetGeneration()
	active, rest := split(s.Pods, podstate.Active)
	terminating, _ := split(rest, podstate.Terminating)
	gone := int32(len(terminating))
	out.TerminatingReplicas = &gone
	out.Replicas = int32(len(active))
	out.FullyLabeledReplicas = 0
	out.ReadyReplicas = 0
	out.AvailableReplicas = 0
	template := labels.SelectorFromSet(s.kind.Template(s.Object).Labels)
	for _, p := range active {
		if template.Matches(labels.Set(p.Labels)) {
			out.FullyLabeledReplicas++
		}
		left, ready := podstate.AvailableIn(p, minReadySeconds, now)
		switch {
		case !ready:
			continue
		case left == 0:
			out.AvailableReplicas++
		case requeueAfter == 0 || left < requeueAfter:
			requeueAfter = left
		}
		out.ReadyReplicas++
	}
	out.Conditions = withFailure(old.Conditions, failure, now)
	return out, requeueAfter
}

// withFailure sets or removes the condition ReplicaFailure. It keeps a condition with the same
// reason, so that a failure has one transition time.
func withFailure(list []appsv1.ReplicaSetCondition, err error, now time.Time) []appsv1.ReplicaSetCondition {
	var failure *Failure
	failed := errors.As(err, &failure)
	var out []appsv1.ReplicaSetCondition
	for _, c := range list {
		switch {
		case c.Type != appsv1.ReplicaSetReplicaFailure:
			out = append(out, c)
		case failed && c.Status == corev1.ConditionTrue && c.Reason == failure.Reason:
			out = append(out, c)
			failed = false
		}
	}
	if failed {
		out = append(out, appsv1.ReplicaSetCondition{
			Type: appsv1.ReplicaSetReplicaFailure, Status: corev1.ConditionTrue, Reason: failure.Reason, Message: failure.Message(),
			LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)},
		})
	}
	return out
}
