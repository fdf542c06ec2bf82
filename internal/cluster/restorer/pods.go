package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// patience is how long pods and their controllers may take before that counts as a problem.
const patience = 5 * time.Minute

func usesAny(pod *corev1.Pod, names []string) bool {
	return slices.ContainsFunc(names, func(claim string) bool { return transfers.Uses(pod, claim) })
}

// waitFor returns the problem of a phase that takes too long, or nil.
func (a *attempt) waitFor(what string) error {
	if time.Since(a.Since) < patience {
		return nil
	}
	return errors.New("it waits for " + what)
}

// beginStop enters a phase in which the matching pods end. Their successors may stay, because they wait for the fences.
func (a *attempt) beginStop(phase restorerecord.Phase, match func(*corev1.Pod) bool) error {
	pods, err := store.List[*corev1.Pod](a.snap, "pods", a.namespace)
	if err != nil {
		return err
	}
	pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return podstate.Done(pod) || !match(pod) })
	a.enter(phase)
	for _, pod := range pods {
		if pod.DeletionTimestamp == nil && metav1.GetControllerOf(pod) == nil {
			a.end(restorerecord.Failed, "pod "+pod.Name+" uses the data, and has no controller that would start it again")
			return nil
		}
		a.Pods = append(a.Pods, pod.UID)
	}
	return nil
}

// stopPods deletes the pods of the phase, and enters the next phase when none of them can use the data. It does not evict them: no
// successor can become ready before the end, so a PodDisruptionBudget would never allow the last eviction.
func (a *attempt) stopPods(ctx context.Context, next restorerecord.Phase) error {
	pods, err := store.List[*corev1.Pod](a.snap, "pods", a.namespace)
	if err != nil {
		return err
	}
	awaited := ""
	for _, pod := range pods {
		if !slices.Contains(a.Pods, pod.UID) {
			continue
		}
		if usesAny(pod, a.Claims()) {
			awaited = pod.Name
		}
		if pod.DeletionTimestamp != nil {
			continue
		}
		key := api.Key{Resource: "pods", Namespace: pod.Namespace, Name: pod.Name}
		if err := a.write.Delete(ctx, key, *metav1.NewPreconditionDeleteOptions(string(pod.UID))); apierr.IgnoreNotFound(err) != nil {
			return fmt.Errorf("stop pod %s: %w", pod.Name, err)
		}
	}
	if awaited != "" {
		return a.waitFor("the end of pod " + awaited)
	}
	a.enter(next)
	return nil
}

// switchWorkloads waits until no controller creates pods from a former template. A rolling update would keep the newer version
// until the restored version is ready, and so would start it on the restored data.
func (a *attempt) switchWorkloads(ctx context.Context) error {
	awaited := ""
	for _, ref := range a.Plan.Update {
		switch switched, err := a.switchWorkload(ctx, a.snap.Lookup(ref.Key)); {
		case err != nil:
			return fmt.Errorf("%s: %w", ref.Name, err)
		case !switched:
			awaited = ref.Name
		}
	}
	if awaited != "" {
		return a.waitFor("the controller of " + awaited)
	}
	return a.beginStop(restorerecord.Restarting, a.isOutdated)
}

// isOutdated reports whether a controller may have created a pod from an object that has returned since.
func (a *attempt) isOutdated(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	if owner == nil || owner.Kind == "Job" { // a Job's template cannot change
		return false
	}
	kind, name := podstate.Workload(pod)
	workload := api.Key{Resource: podstate.WorkloadResource(kind), Namespace: a.namespace, Name: name}
	return slices.ContainsFunc(a.Plan.Update, func(ref restorerecord.Ref) bool {
		return ref.Key == workload || savedobjects.Reads(pod, ref.Key)
	})
}

// switchWorkload reports whether new pods of a workload get its template. obj may be nil, or no workload.
func (a *attempt) switchWorkload(ctx context.Context, obj api.Object) (bool, error) {
	if w, rollsBack := rollback.Of(obj); rollsBack {
		if subject, withheld := w.Withheld(rollback.RecordOf(w), a.snap.Lookup); withheld {
			return false, a.proceed(ctx, w, subject)
		}
	}
	switch w := obj.(type) {
	case *appsv1.StatefulSet:
		return w.Status.ObservedGeneration >= w.Generation, nil
	case *appsv1.DaemonSet:
		return w.Status.ObservedGeneration >= w.Generation, nil
	case *appsv1.Deployment:
		if w.Status.ObservedGeneration < w.Generation {
			return false, nil
		}
		return a.stopReplicaSets(ctx, w)
	default:
		return true, nil
	}
}

// stopReplicaSets scales the ReplicaSets of other templates to zero, and reports whether their controller has seen that.
func (a *attempt) stopReplicaSets(ctx context.Context, d *appsv1.Deployment) (bool, error) {
	sets, err := store.List[*appsv1.ReplicaSet](a.snap, "replicasets.apps", a.namespace)
	stopped := true
	for _, set := range sets {
		if !metav1.IsControlledBy(set, d) || equality.Semantic.DeepEqual(rollback.ReplicaSetTemplate(set), &d.Spec.Template) {
			continue
		}
		if ptr.Deref(set.Spec.Replicas, 1) > 0 {
			return false, a.write.Rescale(ctx, set, 0)
		}
		stopped = stopped && set.Status.ObservedGeneration >= set.Generation
	}
	return stopped, err
}
