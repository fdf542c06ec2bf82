package apiserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/budget"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	budgets = "poddisruptionbudgets.policy"
	// maxDisrupted bounds the evictions that a budget has granted and that its
	// controller has not yet observed.
	maxDisrupted = 2000
	// evictTries bounds how often an eviction is evaluated again because the pod
	// changed in the meantime.
	evictTries = 20

	violates = "Cannot evict pod as it would violate the pod's disruption budget."
)

// podEvictor deletes pods as far as their PodDisruptionBudgets allow.
type podEvictor struct {
	store  store.Store
	writer *storeWriter
	codec  *api.Codec
	now    func() time.Time
}

// evict deletes a pod unless a disruption budget forbids it.
func (p *podEvictor) evict(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, obj runtime.Object, o api.WriteOptions,
) (api.Value, error) {
	e, ok := obj.(*policyv1.Eviction)
	if !ok {
		return api.Value{}, errBody(obj, policyv1.SchemeGroupVersion.WithKind("Eviction"))
	}
	d, err := evictionOptions(e, t, o)
	if err != nil {
		return api.Value{}, err
	}
	for try := 0; ; try++ {
		err := p.evictNow(ctx, u, k, t, *d.DeepCopy()) // an attempt pins the version of the pod in its preconditions
		if !errors.Is(err, errPodChanged) {
			if err != nil {
				return api.Value{}, err
			}
			return api.Value{Object: created()}, nil
		}
		if try == evictTries {
			return api.Value{}, apierr.Timeout(fmt.Sprintf("couldn't evict pod %q: it changed during every attempt", t.Name),
				10*time.Second)
		}
		if err := pause(ctx, try); err != nil {
			return api.Value{}, err
		}
	}
}

// errPodChanged means that the pod changed after its eviction was evaluated.
var errPodChanged = errors.New("the pod changed while its eviction was checked")

// evictionOptions returns the delete options for the pod.
func evictionOptions(e *policyv1.Eviction, t api.Target, o api.WriteOptions) (metav1.DeleteOptions, error) {
	var d metav1.DeleteOptions
	switch {
	case e.Name != t.Name:
		return d, apierr.BadRequest("name in URL does not match name in Eviction object")
	case e.Namespace != "" && e.Namespace != t.Namespace:
		return d, apierr.BadRequest("the namespace of the provided object does not match the namespace sent on the request")
	}
	if e.DeleteOptions != nil {
		d = *e.DeleteOptions.DeepCopy()
	}
	if err := checkDelete(d); err != nil {
		return d, err
	}
	var asked []string
	if o.DryRun {
		asked = []string{metav1.DryRunAll}
	}
	if len(d.DryRun) == 0 {
		d.DryRun = asked
	} else if len(asked) > 0 && !slices.Equal(d.DryRun, asked) {
		return d, apierr.BadRequest("Non-matching dry-run options in request and content: %v and %v", asked, d.DryRun)
	}
	return d, nil
}

// evictNow checks the pod's current state and deletes it if eviction is allowed.
func (p *podEvictor) evictNow(ctx context.Context, u api.User, k *api.Kind, t api.Target, d metav1.DeleteOptions) error {
	snap, err := p.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	r, ok := snap.Get(k.Key(t.Namespace, t.Name))
	if !ok {
		return apierr.NotFound(k.KeyResource(), t.Name)
	}
	pod, err := store.Decode[*corev1.Pod](snap, r)
	if err != nil {
		return err
	}
	if err := deletable(k, r, d); err != nil {
		return err
	}
	pdb, pinned, err := p.allowEviction(ctx, u, snap, pod, len(d.DryRun) > 0)
	if err != nil {
		return err
	}
	userPinned := d.Preconditions != nil && d.Preconditions.ResourceVersion != nil
	ours := pinned && !userPinned
	err = p.disrupt(ctx, u, k, t, r, d, pinned)
	if errors.Is(err, apierr.ErrConflict) && ours {
		if pdb != "" {
			return unprocessed(pdb)
		}
		return errPodChanged
	}
	return err
}

// allowEviction decides whether a pod may be evicted, and counts the disruption in
// the pod's budget. It returns the budget's name. pinned means that the decision
// holds only while the pod is unchanged.
func (p *podEvictor) allowEviction(
	ctx context.Context, u api.User, snap *store.Snapshot, pod *corev1.Pod, dryRun bool,
) (name string, pinned bool, err error) {
	switch {
	case pod.DeletionTimestamp != nil, podstate.Done(pod):
		return "", false, nil
	case pod.Status.Phase == corev1.PodPending:
		return "", true, nil
	}
	pdb, err := budgetOf(snap, pod)
	if pdb == nil || err != nil {
		return "", false, err
	}
	if !podstate.Ready(pod) {
		st := pdb.Status
		policy := pdb.Spec.UnhealthyPodEvictionPolicy
		always := policy != nil && *policy == policyv1.AlwaysAllow
		// The eviction of a pod that is not ready takes nothing from a budget that has enough healthy pods.
		budgetMet := st.DesiredHealthy > 0 && st.CurrentHealthy >= st.DesiredHealthy
		if always || budgetMet {
			return pdb.Name, true, nil
		}
	}
	return pdb.Name, false, p.spend(ctx, u, pdb, pod.Name, dryRun)
}

// budgetOf returns the disruption budget that selects a pod, or nil.
func budgetOf(snap *store.Snapshot, pod *corev1.Pod) (*policyv1.PodDisruptionBudget, error) {
	if len(pod.Labels) == 0 {
		return nil, nil
	}
	var found *policyv1.PodDisruptionBudget
	for r := range snap.Scan(budgets, pod.Namespace, api.Key{}) {
		pdb, err := store.Decode[*policyv1.PodDisruptionBudget](snap, r)
		if err != nil {
			return nil, err
		}
		if !budget.Selects(pdb, pod.Labels) {
			continue
		}
		if found != nil {
			return nil, apierr.FromStatus(metav1.Status{
				Status: metav1.StatusFailure, Code: http.StatusInternalServerError, Reason: metav1.StatusReasonInternalError,
				Message: "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
			})
		}
		found = pdb
	}
	return found, nil
}

// spend uses up one of the disruptions that a budget allows.
func (p *podEvictor) spend(ctx context.Context, u api.User, pdb *policyv1.PodDisruptionBudget, pod string, dryRun bool) error {
	k, ok := p.codec.Kinds().ByKey(budgets)
	if !ok {
		return apierr.Unavailable("%s are not served by this server", budgets)
	}
	w := write{
		target: api.Target{Group: k.Group, Version: k.Version, Resource: k.Resource, Namespace: pdb.Namespace,
			Name: pdb.Name, Subresource: "status"},
		options: api.WriteOptions{DryRun: dryRun},
		change: func(old api.Object) (api.Object, []string, error) {
			now, ok := old.DeepCopyObject().(*policyv1.PodDisruptionBudget)
			if !ok {
				return nil, nil, fmt.Errorf("the budget %s is a %T", pdb.Name, old)
			}
			return now, nil, grant(now, pod, timestamp(p.now()))
		},
	}
	_, err := p.writer.modify(ctx, u, k, w)
	if errors.Is(err, apierr.ErrNotFound) {
		return nil // the budget was deleted, so it no longer restricts evictions
	}
	return err
}

// grant records the disrupted pod in the budget's status, or returns why the
// budget does not allow the eviction.
func grant(pdb *policyv1.PodDisruptionBudget, pod string, now metav1.Time) error {
	st := &pdb.Status
	switch {
	case st.ObservedGeneration < pdb.Generation:
		return unprocessed(pdb.Name)
	case st.DisruptionsAllowed < 0:
		return apierr.Forbidden("poddisruptionbudgets.policy", pdb.Name, errors.New("pdb disruptions allowed is negative"))
	case len(st.DisruptedPods) > maxDisrupted:
		return apierr.Forbidden("poddisruptionbudgets.policy",
			pdb.Name, errors.New("DisruptedPods map too big - too many evictions not confirmed by PDB controller"))
	case st.DisruptionsAllowed == 0:
		return exhausted(pdb)
	}
	budget.Allow(st, st.DisruptionsAllowed-1, now)
	if st.DisruptedPods == nil {
		st.DisruptedPods = map[string]metav1.Time{}
	}
	st.DisruptedPods[pod] = now
	return nil
}

// exhausted returns the error for a budget that allows no disruptions.
func exhausted(pdb *policyv1.PodDisruptionBudget) error {
	st := pdb.Status
	text := fmt.Sprintf("The disruption budget %s needs %d healthy pods and has %d currently",
		pdb.Name, st.DesiredHealthy, st.CurrentHealthy)
	if c := meta.FindStatusCondition(st.Conditions, policyv1.DisruptionAllowedCondition); c != nil &&
		c.Status == metav1.ConditionFalse && c.Reason == policyv1.SyncFailedReason {
		text = fmt.Sprintf("The disruption budget %s does not allow evicting pods currently because it failed sync: %v",
			pdb.Name, c.Message)
	}
	return disruption(text, 0)
}

// unprocessed returns the error for a budget whose status does not reflect its
// spec yet.
func unprocessed(name string) error {
	return disruption(fmt.Sprintf("The disruption budget %s is still being processed by the server.", name), 10*time.Second)
}

func disruption(cause string, after time.Duration) error {
	st := apierr.StatusOf(apierr.TooManyRequests(violates, after))
	st.Details.Causes = append(st.Details.Causes, metav1.StatusCause{Type: policyv1.DisruptionBudgetCause, Message: cause})
	return apierr.FromStatus(st)
}

// disrupt sets the pod's DisruptionTarget condition and deletes the pod.
func (p *podEvictor) disrupt(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, r *api.Record, d metav1.DeleteOptions, pinned bool,
) error {
	if pinned && d.Preconditions == nil {
		d.Preconditions = &metav1.Preconditions{}
	}
	if pinned {
		rv := r.ResourceVersion()
		d.Preconditions.ResourceVersion = cmp.Or(d.Preconditions.ResourceVersion, &rv)
	}
	if len(d.DryRun) > 0 {
		_, err := p.writer.delete(ctx, u, k, t, d)
		return err
	}
	t.Subresource = "status"
	v, err := p.writer.modify(ctx, u, k, write{target: t, change: func(old api.Object) (api.Object, []string, error) {
		pod := old.DeepCopyObject().(*corev1.Pod)
		if d.Preconditions != nil {
			if rv := d.Preconditions.ResourceVersion; rv != nil {
				pod.ResourceVersion = *rv
			}
		}
		uid := types.UID(r.UID)
		if d.Preconditions != nil && d.Preconditions.UID != nil {
			uid = *d.Preconditions.UID
		}
		pod.UID = uid
		podstate.SetDisrupted(pod, "EvictionByEvictionAPI", "Eviction API: evicting", timestamp(p.now()).Time)
		return pod, nil, nil
	}})
	if err != nil {
		return err
	}
	if d.Preconditions != nil && d.Preconditions.ResourceVersion != nil {
		rv := v.Record.ResourceVersion()
		d.Preconditions.ResourceVersion = &rv
	}
	t.Subresource = ""
	_, err = p.writer.delete(ctx, u, k, t, d)
	return err
}
