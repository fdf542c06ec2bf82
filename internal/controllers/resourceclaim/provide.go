package resourceclaim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// provider gives pods their claims. It creates claims from templates, and reserves claims for pods that bypassed the scheduler.
type provider struct {
	write  reconcile.Writer
	events reconcile.Recorder
}

func (p provider) controller() reconcile.Controller {
	return reconcile.Controller{
		Name: Identity.Name, Workers: 4, Reconcile: p.reconcile,
		Inputs: []reconcile.Input{
			{Resource: "pods", Keys: newOrBound},
			{Resource: deviceclaims.Templates, Keys: waitingPods},
			{Resource: deviceclaims.Claims, Keys: usersOfClaim},
		},
	}
}

// newOrBound returns a pod that was created or bound, if its namespace uses dynamic resource allocation.
func newOrBound(e store.Event, s *store.Snapshot) []reconcile.Key {
	const nodeName = "spec.nodeName"
	if e.New == nil {
		return nil
	}
	samePod := e.Old != nil && e.Old.UID == e.New.UID
	if samePod && e.Old.Index.Fields.Get(nodeName) == e.New.Index.Fields.Get(nodeName) {
		return nil
	}
	if s.Count(deviceclaims.Templates, e.New.Namespace)+s.Count(deviceclaims.Claims, e.New.Namespace) == 0 {
		return nil
	}
	return []reconcile.Key{reconcile.KeyOf(e.New)}
}

// usersOfClaim returns the pod for which a claim was generated, or else the pending pods that name the claim.
func usersOfClaim(e store.Event, s *store.Snapshot) []reconcile.Key {
	if claim, err := store.Decode[*resourcev1.ResourceClaim](s, cmp.Or(e.New, e.Old)); err == nil {
		if owner := metav1.GetControllerOfNoCopy(claim); owner != nil && owner.Kind == "Pod" {
			return []reconcile.Key{{Namespace: claim.Namespace, Name: owner.Name}}
		}
	}
	return waitingPods(e, s)
}

// waitingPods returns the pending pods that use a template or a claim.
func waitingPods(e store.Event, s *store.Snapshot) []reconcile.Key {
	changed := e.Key()
	var keys []reconcile.Key
	for r := range s.Scan("pods", changed.Namespace, api.Key{}) {
		if corev1.PodPhase(r.Index.Fields.Get("status.phase")) != corev1.PodPending {
			continue
		}
		pod, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			continue // the pod's own key reports the error
		}
		for _, use := range deviceclaims.OfPod(pod) {
			if use.Claim == changed.Name || use.Template == changed.Name {
				keys = append(keys, reconcile.KeyOf(r))
			}
		}
	}
	return keys
}

func (p provider) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	pod, err := store.Get[*corev1.Pod](s, api.Key{Resource: "pods", Namespace: key.Namespace, Name: key.Name})
	if err != nil || !podstate.Active(pod) {
		return 0, apierr.IgnoreNotFound(err)
	}
	var created []corev1.PodResourceClaimStatus
	var failed error
	for _, use := range deviceclaims.OfPod(pod) {
		name, err := p.provide(ctx, s, pod, use)
		if use.Claim == "" && name != "" {
			created = append(created, corev1.PodResourceClaimStatus{Name: use.Name, ResourceClaimName: &name})
		}
		if err != nil { // the pod cannot start anyway, and may have thousands of claims
			failed = err
			break
		}
	}
	if len(created) == 0 {
		return recheckAfter(pod), failed
	}
	next := pod.DeepCopy()
	next.Status.ResourceClaimStatuses = append(next.Status.ResourceClaimStatuses, created...)
	_, err = p.write.UpdateStatus(ctx, next)
	return recheckAfter(pod), errors.Join(failed, apierr.IgnoreNotFound(err))
}

// recheckAfter returns when to look at a pod's claims again, or 0. A pod with a node may be waiting for a change that is no input of
// the controller, such as a label of that node.
func recheckAfter(pod *corev1.Pod) time.Duration {
	if pod.Spec.NodeName != "" && pod.Status.Phase == corev1.PodPending && len(pod.Spec.ResourceClaims) > 0 {
		return time.Minute
	}
	return 0
}

// provide creates or reserves the claim of one use. It returns the claim's name, or "" if the pod has no usable claim.
func (p provider) provide(ctx context.Context, s *store.Snapshot, pod *corev1.Pod, use deviceclaims.Use) (string, error) {
	meta := deviceclaims.GeneratedMeta(pod, use)
	meta.Name = cmp.Or(use.Claim, meta.Name)
	claim, err := store.Get[*resourcev1.ResourceClaim](s, deviceclaims.Key(pod.Namespace, meta.Name))
	if errors.Is(err, apierr.ErrNotFound) && use.Template != "" {
		return p.create(ctx, s, pod, use, meta)
	}
	if err != nil {
		return "", apierr.IgnoreNotFound(err)
	}
	if err := use.CheckOwner(claim, pod); err != nil {
		p.refused(pod, use, err)
		return "", err
	}
	return claim.Name, p.reserve(ctx, s, pod, claim)
}

// create creates a claim from a template, and returns its name. Without the template it returns "".
func (p provider) create(
	ctx context.Context, s *store.Snapshot, pod *corev1.Pod, use deviceclaims.Use, meta metav1.ObjectMeta,
) (string, error) {
	key := api.Key{Resource: deviceclaims.Templates, Namespace: pod.Namespace, Name: use.Template}
	template, err := store.Get[*resourcev1.ResourceClaimTemplate](s, key)
	if err != nil {
		p.refused(pod, use, err)
		return "", apierr.IgnoreNotFound(err)
	}
	template = template.DeepCopy()
	meta.Labels = template.Spec.Labels
	meta.Annotations = template.Spec.Annotations
	metav1.SetMetaDataAnnotation(&meta, resourcev1.PodResourceClaimAnnotation, use.Name)
	if _, err := p.write.Create(ctx, &resourcev1.ResourceClaim{ObjectMeta: meta, Spec: template.Spec.Spec}); err != nil {
		p.refused(pod, use, err)
		return "", err
	}
	return meta.Name, nil
}

func (p provider) refused(pod *corev1.Pod, use deviceclaims.Use, err error) {
	message := fmt.Sprintf("PodResourceClaim %s: %v", use.Name, err)
	p.events.Event(pod, corev1.EventTypeWarning, messages.FailedResourceClaimCreation, message)
}

// reserve reserves an allocated claim for a pod that was created with spec.nodeName. The devices must be accessible from that
// node: its driver might otherwise hand out a local device with the same name, which belongs to another claim.
func (p provider) reserve(ctx context.Context, s *store.Snapshot, pod *corev1.Pod, claim *resourcev1.ResourceClaim) error {
	needsReservation := pod.Spec.NodeName != "" && !deviceclaims.Reserved(claim, pod.UID)
	takesPods := claim.Status.Allocation != nil && claim.DeletionTimestamp == nil &&
		len(claim.Status.ReservedFor) < resourcev1.ResourceClaimReservedForMaxSize
	if !needsReservation || !takesPods {
		return nil
	}
	node, ok := s.Lookup(api.Key{Resource: "nodes", Name: pod.Spec.NodeName}).(*corev1.Node)
	if rules := deviceclaims.Nodes(claim.Status.Allocation); !ok || !rules.Allow(node) {
		p.events.Event(pod, corev1.EventTypeWarning, "FailedResourceClaimReservation",
			fmt.Sprintf("the devices of ResourceClaim %s are not available on node %s", claim.Name, pod.Spec.NodeName))
		return nil
	}
	next := claim.DeepCopy()
	deviceclaims.Reserve(next, pod)
	_, err := p.write.UpdateStatus(ctx, next)
	return apierr.IgnoreNotFound(err)
}
