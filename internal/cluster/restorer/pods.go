package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// patience is how long pods and their controllers may take before that counts as a problem.
const patience = 5 * time.Minute

func usesAny(pod *corev1.Pod, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		if d, isDirectory := hostdirs.Parse(name); isDirectory {
			return pod.Spec.NodeName == d.Node && hostdirs.Uses(&pod.Spec, d.Path)
		}
		return transfers.Uses(pod, name)
	})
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
		if !slices.Contains(a.Pods, pod.UID) || podstate.Done(pod) { // a finalizer may keep a pod that has ended
			continue
		}
		// A node that is away would confirm nothing. When it returns, it replaces no data that a pod still uses.
		if rollback.NodeReady(pod.Spec.NodeName, a.snap.Lookup) {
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
