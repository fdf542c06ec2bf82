package scheduler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// unknownOutcome is how long devices stay taken after a write that may still be committed.
const unknownOutcome = 30 * time.Second

// errClaimChanged means that a decision rests on an outdated claim.
var errClaimChanged = errors.New("a ResourceClaim has changed")

// assume keeps other decisions from the devices of a plan.
func (in *inventory) assume(p *devicePlan, now time.Time) {
	for _, g := range p.grants {
		if g.isNew() {
			g.allocation.AllocationTimestamp = &metav1.Time{Time: now.Truncate(time.Second)}
			in.assumed[g.key()] = &assumption{allocation: g.allocation}
		}
	}
}

// abandon frees the devices that a plan has not got, because writing it failed with err.
func (in *inventory) abandon(p *devicePlan, err error, now time.Time) (h hint) {
	for _, g := range p.grants {
		a := in.assumed[g.key()]
		switch {
		case a == nil || a.allocation != g.allocation || g.revision != 0:
		case errors.Is(err, apierr.ErrTimeout), errors.Is(err, apierr.ErrUnavailable):
			a.until = now.Add(unknownOutcome)
		default:
			delete(in.assumed, g.key())
			h = helpsDevices
		}
	}
	return h
}

// expire frees the devices of writes that were never committed. It returns the next deadline, or the zero time.
func (in *inventory) expire(now time.Time) (next time.Time, h hint) {
	for key, a := range in.assumed {
		if a.until.IsZero() || a.until.After(now) {
			next = earlier(next, a.until)
			continue
		}
		delete(in.assumed, key)
		h = helpsDevices
	}
	return next, h
}

// reserveDevices allocates the claims of a plan, and reserves them for the pod.
func (s *Scheduler) reserveDevices(ctx context.Context, pod *corev1.Pod, p *devicePlan) error {
	// The status comes first. If the scheduler ends after it, the next scheduler knows which claim the pod needs.
	if p.extended != nil && !equality.Semantic.DeepEqual(p.extended, pod.Status.ExtendedResourceClaimStatus) {
		next := pod.DeepCopy()
		next.Status.ExtendedResourceClaimStatus = p.extended
		if _, err := s.writer.UpdateStatus(ctx, next); err != nil {
			return err
		}
	}
	for _, g := range p.grants {
		if err := s.reserve(ctx, pod, g); err != nil {
			return err
		}
	}
	return nil
}

// reserve writes one grant. It repeats the write after a conflict, since pods that share a claim are bound at the same time.
func (s *Scheduler) reserve(ctx context.Context, pod *corev1.Pod, g *grant) (err error) {
	if g.claim.UID == "" {
		created, err := s.writer.Create(ctx, g.claim.DeepCopy())
		if err != nil {
			return err
		}
		g.claim = created.(*resourcev1.ResourceClaim)
	}
	for range maxConflicts {
		if err = s.tryReserve(ctx, pod, g); !errors.Is(err, apierr.ErrConflict) {
			break
		}
	}
	return err
}

func (s *Scheduler) tryReserve(ctx context.Context, pod *corev1.Pod, g *grant) error {
	claim, err := s.latest(ctx, g.claim)
	if err != nil {
		return err
	}
	if claim.DeletionTimestamp != nil || !equality.Semantic.DeepEqual(claim.Status.Allocation, g.claim.Status.Allocation) {
		return errClaimChanged
	}
	if g.isNew() && !slices.Contains(claim.Finalizers, resourcev1.Finalizer) {
		claim.Finalizers = append(claim.Finalizers, resourcev1.Finalizer)
		protected, err := s.writer.Update(ctx, claim)
		if err != nil {
			return err
		}
		claim = protected.(*resourcev1.ResourceClaim).DeepCopy()
	}
	claim.Status.Allocation = g.allocation.DeepCopy()
	deviceclaims.Reserve(claim, pod)
	written, err := s.writer.UpdateStatus(ctx, claim)
	if err == nil {
		g.revision = revisionOf(written)
	}
	return err
}

// latest returns a copy of a claim's newest version.
func (s *Scheduler) latest(ctx context.Context, claim *resourcev1.ResourceClaim) (*resourcev1.ResourceClaim, error) {
	snap, err := s.src.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	now, err := store.Get[*resourcev1.ResourceClaim](snap, deviceclaims.Key(claim.Namespace, claim.Name))
	if err != nil {
		return nil, err
	}
	if now.UID != claim.UID {
		return nil, errClaimChanged
	}
	return now.DeepCopy(), nil
}

// awaitsBinding reports whether the driver has to confirm a grant's devices before the pod is bound.
func (g *grant) awaitsBinding() bool {
	return slices.ContainsFunc(g.allocation.Devices.Results, func(r resourcev1.DeviceRequestAllocationResult) bool {
		return len(r.BindingConditions) > 0
	})
}

// awaitingBinding returns the claims whose devices the drivers have to confirm.
func (p *devicePlan) awaitingBinding() (claims []*resourcev1.ResourceClaim) {
	for _, g := range p.grants {
		if g.awaitsBinding() {
			claims = append(claims, g.claim)
		}
	}
	return claims
}

// ready reports whether all binding conditions of a grant are true. It returns an error if the binding cannot succeed.
func (in *inventory) ready(g *grant, pod *corev1.Pod) (bool, error) {
	claim := in.claims[g.key()]
	switch {
	case !g.awaitsBinding():
		return true, nil
	case in.assumed[g.key()] != nil, claim != nil && revisionOf(claim) < g.revision: // the view lacks the write
		return false, nil
	case claim == nil || !deviceclaims.Reserved(claim, pod.UID):
		return false, errClaimChanged
	}
	ready := true
	for i := range g.allocation.Devices.Results {
		r := &g.allocation.Devices.Results[i]
		conditions := conditionsOf(claim, r)
		isTrue := func(name string) bool { return meta.IsStatusConditionTrue(conditions, name) }
		if i := slices.IndexFunc(r.BindingFailureConditions, isTrue); i >= 0 {
			failure := meta.FindStatusCondition(conditions, r.BindingFailureConditions[i])
			return false, fmt.Errorf("claim %s binding failed: reason=%s, message=%q", claim.Name, failure.Reason, failure.Message)
		}
		for _, name := range r.BindingConditions {
			ready = ready && isTrue(name)
		}
	}
	return ready, nil
}

// conditionsOf returns the conditions that a driver reports for an allocated device.
func conditionsOf(claim *resourcev1.ResourceClaim, r *resourcev1.DeviceRequestAllocationResult) []metav1.Condition {
	for _, d := range claim.Status.Devices {
		if d.Driver == r.Driver && d.Pool == r.Pool && d.Device == r.Device && ptr.Equal(d.ShareID, (*string)(r.ShareID)) {
			return d.Conditions
		}
	}
	return nil
}

// reservedFor returns the claims that earlier attempts have reserved for a pod.
func (in *inventory) reservedFor(pod *corev1.Pod) (claims []*resourcev1.ResourceClaim) {
	for _, use := range deviceclaims.OfPod(pod) {
		if claim := in.claims[deviceclaims.Key(pod.Namespace, use.Claim)]; claim != nil && deviceclaims.Reserved(claim, pod.UID) {
			claims = append(claims, claim)
		}
	}
	return claims
}

// withdraw takes back the reservations of a pod that is not going to be bound now. The pod's next attempt waits for that, or it
// could bind the pod with a claim that is about to lose its devices.
func (l *loop) withdraw(ctx context.Context, pod *corev1.Pod, claims []*resourcev1.ResourceClaim) {
	w := l.queue.pods[string(pod.UID)]
	if w == nil || len(claims) == 0 {
		return
	}
	l.queue.move(w, binding, time.Now())
	l.write(func() (failed error) {
		for _, claim := range claims {
			failed = errors.Join(failed, l.unreserve(ctx, pod, claim))
		}
		return failed
	}, func(err error) {
		if err != nil && !outdated(err) {
			l.log.Warn("release resource claims failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
		}
		if l.queue.pods[string(pod.UID)] == w {
			l.queue.wake(w, time.Now())
		}
	})
}

// unreserve removes a pod's reservation. It deallocates the claim if no other pod has one, so that the claim can get other devices.
func (s *Scheduler) unreserve(ctx context.Context, pod *corev1.Pod, claim *resourcev1.ResourceClaim) error {
	snap, err := s.src.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	r, ok := snap.Get(api.Key{Resource: "pods", Namespace: pod.Namespace, Name: pod.Name})
	if ok && r.Index.Fields.Get("spec.nodeName") != "" { // a binding has succeeded despite its error
		return nil
	}
	if claim, err = s.latest(ctx, claim); err != nil || !deviceclaims.Reserved(claim, pod.UID) {
		return err
	}
	claim.Status.ReservedFor = slices.DeleteFunc(claim.Status.ReservedFor, func(r resourcev1.ResourceClaimConsumerReference) bool {
		return r.UID == pod.UID
	})
	if len(claim.Status.ReservedFor) == 0 && slices.Contains(claim.Finalizers, resourcev1.Finalizer) {
		claim.Status.Allocation = nil
	}
	_, err = s.writer.UpdateStatus(ctx, claim)
	return err
}

// outdated reports whether a write failed only because the decision was based on an outdated view.
func outdated(err error) bool {
	return gone(err) || errors.Is(err, errClaimChanged) || errors.Is(err, apierr.ErrAlreadyExists)
}
