package volume

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// EphemeralIdentity declares the controller that Ephemeral returns.
var EphemeralIdentity = reconcile.NewIdentity("ephemeral-volume").
	Allow("create", "", "persistentvolumeclaims").
	Events("ephemeral-volume-controller")

// Ephemeral returns the controller that creates the claims of pods' ephemeral volumes. They are deleted with their pods,
// which own them.
func Ephemeral(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	return reconcile.Controller{
		Name: EphemeralIdentity.Name, Workers: 4,
		Inputs: []reconcile.Input{{Resource: "pods", Keys: newPod}, {Resource: claimsResource, Keys: ownerOfDeleted}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			pod, err := store.Get[*corev1.Pod](s, api.Key{Resource: "pods", Namespace: key.Namespace, Name: key.Name})
			if err != nil || pod.DeletionTimestamp != nil {
				return 0, apierr.IgnoreNotFound(err)
			}
			for i := range pod.Spec.Volumes {
				v := &pod.Spec.Volumes[i]
				if v.Ephemeral == nil {
					continue
				}
				if err := createFor(ctx, w, s, pod, v); err != nil {
					events.Event(pod, corev1.EventTypeWarning, "FailedCreate",
						fmt.Sprintf("create the claim of the ephemeral volume %q: %v", v.Name, err))
					return 0, err
				}
			}
			return 0, nil
		},
	}
}

func createFor(ctx context.Context, w reconcile.Writer, s *store.Snapshot, pod *corev1.Pod, v *corev1.Volume) error {
	name := claims.Ephemeral(pod, v)
	claim, err := find[corev1.PersistentVolumeClaim](s, api.Key{Resource: claimsResource, Namespace: pod.Namespace, Name: name})
	if err != nil {
		return err
	}
	if claim != nil {
		return claims.CheckOwner(claim, pod)
	}
	t := v.Ephemeral.VolumeClaimTemplate.DeepCopy()
	_, err = w.Create(ctx, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: pod.Namespace, Name: name, Labels: t.Labels, Annotations: t.Annotations,
			OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(pod, corev1.SchemeGroupVersion.WithKind("Pod"))},
		},
		Spec: t.Spec,
	})
	return err
}

func newPod(e store.Event, _ *store.Snapshot) []reconcile.Key {
	if e.New == nil {
		return nil
	}
	if e.Old != nil && e.Old.UID == e.New.UID { // only an update
		return nil
	}
	return []reconcile.Key{reconcile.KeyOf(e.New)}
}

// ownerOfDeleted returns the pod to which a deleted claim belonged.
func ownerOfDeleted(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.New != nil {
		return nil
	}
	claim, err := store.Decode[*corev1.PersistentVolumeClaim](s, e.Old)
	if err != nil {
		return nil
	}
	owner := metav1.GetControllerOf(claim)
	if owner == nil || owner.Kind != "Pod" {
		return nil
	}
	return []reconcile.Key{{Namespace: claim.Namespace, Name: owner.Name}}
}
