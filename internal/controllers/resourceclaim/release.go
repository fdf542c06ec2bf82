package resourceclaim

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// releaser removes the reservations of pods that have ended, deallocates unused claims, and deletes the generated claims of
// ended pods. The garbage collector deletes the generated claims of deleted pods.
type releaser struct{ write reconcile.Writer }

func (r releaser) controller() reconcile.Controller {
	return reconcile.Controller{
		Name: Identity.Name + "-release", Workers: 4, Reconcile: r.reconcile,
		Inputs: []reconcile.Input{{Resource: deviceclaims.Claims}, {Resource: "pods", Keys: claimsOfEnded}},
	}
}

// ended reports whether a pod will never use a device again. A deleted pod uses its devices until its node has stopped it.
func ended(pod *api.Record) bool {
	f := pod.Index.Fields
	neverRan := pod.Index.Deleting && f.Get("spec.nodeName") == ""
	return neverRan || podstate.TerminalPhase(corev1.PodPhase(f.Get("status.phase")))
}

// claimsOfEnded returns the claims of a pod that has just ended or disappeared.
func claimsOfEnded(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.Old == nil {
		return nil
	}
	gone := e.New == nil || e.New.UID != e.Old.UID
	justEnded := !gone && !ended(e.Old) && ended(e.New)
	if !gone && !justEnded {
		return nil
	}
	if s.Count(deviceclaims.Claims, e.Old.Namespace) == 0 {
		return nil
	}
	pod, err := store.Decode[*corev1.Pod](s, e.Old)
	if err != nil {
		return nil // such a pod has no reservations
	}
	var keys []reconcile.Key
	for _, use := range deviceclaims.OfPod(pod) {
		keys = append(keys, reconcile.Key{Namespace: pod.Namespace, Name: use.Claim})
	}
	return keys
}

func (r releaser) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	claim, err := store.Get[*resourcev1.ResourceClaim](s, deviceclaims.Key(key.Namespace, key.Name))
	if err == nil {
		err = r.release(ctx, s, claim)
	}
	return 0, apierr.IgnoreNotFound(err)
}

func (r releaser) release(ctx context.Context, s *store.Snapshot, claim *resourcev1.ResourceClaim) error {
	next := claim.DeepCopy()
	next.Status.ReservedFor = slices.DeleteFunc(next.Status.ReservedFor, func(c resourcev1.ResourceClaimConsumerReference) bool {
		pod := findPod(s, claim.Namespace, c.Name, c.UID)
		done := pod == nil || ended(pod)
		return deviceclaims.IsPod(c) && done
	})
	unused := len(next.Status.ReservedFor) == 0
	shrunk := len(next.Status.ReservedFor) < len(claim.Status.ReservedFor)
	byScheduler := slices.Contains(claim.Finalizers, resourcev1.Finalizer)
	// An unused claim that has not just lost a pod is left alone: the scheduler adds the finalizer before it allocates.
	givenUp := shrunk || claim.DeletionTimestamp != nil
	free := unused && byScheduler && givenUp
	if free {
		next.Status.Allocation = nil
	}
	deallocates := free && claim.Status.Allocation != nil
	if shrunk || deallocates {
		written, err := r.write.UpdateStatus(ctx, next)
		if err != nil {
			return err
		}
		next = written.(*resourcev1.ResourceClaim).DeepCopy()
	}
	if free {
		next.Finalizers = slices.DeleteFunc(next.Finalizers, func(f string) bool { return f == resourcev1.Finalizer })
		if _, err := r.write.Update(ctx, next); err != nil {
			return err
		}
	}
	if !unused || claim.DeletionTimestamp != nil || !ownerEnded(s, claim) {
		return nil
	}
	o := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(claim.UID))}
	return r.write.Delete(ctx, deviceclaims.Key(claim.Namespace, claim.Name), o)
}

// ownerEnded reports whether a claim was generated for a pod that has ended.
func ownerEnded(s *store.Snapshot, claim *resourcev1.ResourceClaim) bool {
	owner := metav1.GetControllerOfNoCopy(claim)
	if owner == nil {
		return false
	}
	pod := findPod(s, claim.Namespace, owner.Name, owner.UID)
	return pod != nil && ended(pod)
}

// findPod returns the record of a pod, or nil.
func findPod(s *store.Snapshot, namespace, name string, uid types.UID) *api.Record {
	if r, ok := s.Get(api.Key{Resource: "pods", Namespace: namespace, Name: name}); ok && r.UID == string(uid) {
		return r
	}
	return nil
}
