// Package disruption computes how many evictions each PodDisruptionBudget allows. It also clears the
// condition DisruptionTarget of pods that were not deleted after all.
package disruption

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/budget"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("disruption").
	Allow("update", "policy", "poddisruptionbudgets/status").
	Allow("update", "", "pods/status").
	Events("controllermanager")

const resource = "poddisruptionbudgets.policy"

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
}

// New returns the controller of the budgets.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{w, events}
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: resource}, {Resource: "pods", Keys: ofPod}},
	}
}

// ofPod returns the budgets that select a pod, or selected it before the change.
func ofPod(e store.Event, s *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.Scan(resource, e.Key().Namespace, api.Key{}) {
		b, err := store.Decode[*policyv1.PodDisruptionBudget](s, r)
		if err != nil {
			continue
		}
		selects := func(pod *api.Record) bool { return pod != nil && budget.Selects(b, pod.Index.Labels) }
		if selects(e.New) || selects(e.Old) {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	b, err := store.Get[*policyv1.PodDisruptionBudget](s, api.Key{Resource: resource, Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	var pods []*corev1.Pod
	for r := range s.Scan("pods", b.Namespace, api.Key{}) {
		if !budget.Selects(b, r.Index.Labels) {
			continue
		}
		p, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			return 0, err
		}
		pods = append(pods, p)
	}
	if len(pods) == 0 {
		c.events.Event(b, corev1.EventTypeNormal, "NoPods", "No matching pods found")
	}
	known := scales{}
	found, err := count(b, pods, func(p *corev1.Pod) (*scale, error) { return scaleOf(ctx, s, p, known) }, time.Now())
	if err != nil {
		c.events.Event(b, corev1.EventTypeWarning, "CalculateExpectedPodCountFailed",
			fmt.Sprintf("Failed to calculate the number of expected pods: %v", err))
		return 0, c.report(ctx, b, unknown(b.Status, err, time.Now()))
	}
	if found.unmanaged {
		c.events.Event(b, corev1.EventTypeWarning, "UnmanagedPods",
			fmt.Sprintf("Pods selected by this PodDisruptionBudget (selector: %v) were found "+
				"to be unmanaged. As a result, the status of the PDB cannot be calculated correctly, "+
				"which may result in undefined behavior. "+
				"To account for these pods please set \".spec.minAvailable\" field of the PDB to an integer value.", b.Spec.Selector))
	}
	for _, p := range found.overdue {
		c.events.Event(p, corev1.EventTypeWarning, "NotDeleted", fmt.Sprintf("Pod was expected by PDB %s/%s to be deleted but it wasn't",
			b.Namespace, b.Name))
	}
	return found.requeueAfter, c.report(ctx, b, found.status)
}

// report writes a changed status. It fails if the budget has changed since it was read, because each
// eviction changes the status, too.
func (c *controller) report(ctx context.Context, b *policyv1.PodDisruptionBudget, status policyv1.PodDisruptionBudgetStatus) error {
	if equality.Semantic.DeepEqual(b.Status, status) {
		return nil
	}
	next := b.DeepCopy()
	next.Status = status
	if _, err := c.write.UpdateStatus(ctx, next); err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return fmt.Errorf("write the status: %w", err)
	}
	return nil
}

// unknown returns the status of a budget whose pods cannot be counted: it allows no disruption.
func unknown(s policyv1.PodDisruptionBudgetStatus, why error, now time.Time) policyv1.PodDisruptionBudgetStatus {
	out := *s.DeepCopy()
	out.DisruptionsAllowed = 0
	meta.SetStatusCondition(&out.Conditions, metav1.Condition{
		Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionFalse, Reason: policyv1.SyncFailedReason, Message: why.Error(),
		ObservedGeneration: out.ObservedGeneration, LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)},
	})
	return out
}

// scaleOf returns the scale of a pod's controller, or nil if there is no scale. Pods of a Deployment
// use the scale of the Deployment, not of the ReplicaSet.
func scaleOf(ctx context.Context, s *store.Snapshot, p *corev1.Pod, known scales) (*scale, error) {
	const maxDepth = 2 // the pod's controller and its Deployment; users can also write a cycle of owners
	var found *scale
	ref := metav1.GetControllerOf(p)
	for depth := 0; ref != nil && depth < maxDepth; depth++ {
		k, ok := s.Codec().Kinds().ByGVK(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind))
		if !ok || k.Scale == nil {
			break
		}
		obj, err := store.Get[api.Object](s, k.Stored().Key(p.Namespace, ref.Name))
		replaced := err == nil && obj.GetUID() != ref.UID
		if errors.Is(err, apierr.ErrNotFound) || replaced {
			break
		} else if err != nil {
			return nil, err
		}
		found, err = known.read(ctx, k, obj)
		if err != nil {
			return nil, err
		}
		ref = metav1.GetControllerOf(obj)
		if ref != nil && ref.Kind != "Deployment" {
			break
		}
	}
	return found, nil
}

// scales holds the scales that one reconciliation has read, by UID. Reading a scale parses the selector, which is too slow to
// repeat for each pod.
type scales map[types.UID]*scale

func (s scales) read(ctx context.Context, k *api.Kind, obj api.Object) (*scale, error) {
	uid := obj.GetUID()
	if known := s[uid]; known != nil {
		return known, nil
	}
	shown, err := k.FromStored(ctx, obj)
	if err != nil {
		return nil, err
	}
	if err := k.CheckReplicas(shown); err != nil {
		return nil, err
	}
	spec, _ := k.Scale.Get(shown)
	s[uid] = &scale{uid, spec.Replicas}
	return s[uid], nil
}
