package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

const (
	// outageLimit is how long a wait continues while the API does not answer.
	outageLimit = 5 * time.Minute
	// stopMargin is how long a pod may take to go, beyond its grace period.
	stopMargin = 5 * time.Minute
)

// podCheck reports whether the pods, the oldest first, are as awaited. An error ends the wait.
type podCheck func([]*corev1.Pod) (bool, error)

// errWatch marks the errors after which a watch begins anew.
var errWatch = errors.New("watch the containers")

// podWatcher follows a project's pods, and hastens the end of pods that are being deleted.
type podWatcher struct {
	scope    scope
	kube     kubernetes.Interface
	progress func(label string) Progress
	// service, unless it is empty, selects the pods of one workload.
	service string
}

// of returns a watcher that is spared the pods of other workloads. The work of a command would otherwise grow with the square of
// their number.
func (w *podWatcher) of(only *workload) *podWatcher {
	narrow := *w
	narrow.service = only.template.Labels[projects.ServiceLabel]
	return &narrow
}

// watch calls check with the project's pods after each change, and once a second.
func (w *podWatcher) watch(ctx context.Context, check podCheck) error {
	retry := backoff.Backoff{First: 100 * time.Millisecond, Last: 5 * time.Second}
	answered := time.Now()
	for {
		err := w.listAndWatch(ctx, func(pods []*corev1.Pod) (bool, error) {
			answered = time.Now()
			return check(pods)
		})
		if err != nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !errors.Is(err, errWatch) || apierrors.IsForbidden(err) || time.Since(answered) > outageLimit {
			return err
		}
		if retry.Wait(ctx) != nil {
			return context.Cause(ctx)
		}
	}
}

func (w *podWatcher) listAndWatch(ctx context.Context, check podCheck) error {
	client := w.kube.CoreV1().Pods(w.scope.namespace)
	options := metav1.ListOptions{LabelSelector: projects.ProjectLabel + "=" + w.scope.label()}
	if w.service != "" {
		options.LabelSelector += "," + projects.ServiceLabel + "=" + w.service
	}
	list, err := client.List(ctx, options)
	if err != nil {
		return fmt.Errorf("%w: %w", errWatch, err)
	}
	pods := podsByName(list)
	if done, err := check(sortedPods(pods)); done || err != nil {
		return err
	}
	options.ResourceVersion = list.ResourceVersion
	changes, err := client.Watch(ctx, options)
	if err != nil {
		return fmt.Errorf("%w: %w", errWatch, err)
	}
	defer changes.Stop()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case event := <-changes.ResultChan():
			pod, ok := event.Object.(*corev1.Pod)
			if !ok {
				return fmt.Errorf("%w: the watch has ended", errWatch)
			}
			pods[pod.Name] = pod
			if event.Type == watch.Deleted {
				delete(pods, pod.Name)
			}
		}
		if done, err := check(sortedPods(pods)); done || err != nil {
			return err
		}
	}
}

func (w *podWatcher) watchOneOff(ctx context.Context, pod *corev1.Pod, check func(instance) (bool, error)) error {
	return w.watch(ctx, func(pods []*corev1.Pod) (bool, error) {
		i := slices.IndexFunc(pods, func(other *corev1.Pod) bool { return other.UID == pod.UID })
		if i < 0 {
			return false, fmt.Errorf("container %s was removed", pod.Name)
		}
		return check(w.scope.oneOffInstance(pods[i]))
	})
}

// awaitGone waits until no pod matches. grace, unless it is nil, shortens the grace period of the pods that are being
// deleted.
func (w *podWatcher) awaitGone(ctx context.Context, grace *int64, matches func(*corev1.Pod) bool) error {
	began := time.Now()
	progress := w.progress("waiting for containers to stop")
	defer progress.Done()
	return w.watch(ctx, func(pods []*corev1.Pod) (bool, error) {
		var names []string
		for _, pod := range filter.Slice(pods, matches) {
			names = append(names, pod.Name+w.lostNote(ctx, pod))
			if err := errors.Join(w.shorten(ctx, pod, grace), w.giveUpLost(ctx, pod)); err != nil {
				return false, err
			}
			limit := stopMargin
			if seconds := pod.Spec.TerminationGracePeriodSeconds; seconds != nil {
				limit += time.Duration(*seconds) * time.Second
			}
			if time.Since(began) > limit {
				return false, fmt.Errorf("container %s has not stopped after %v: see `wherry status -n %s`",
					pod.Name, limit, w.scope.namespace)
			}
		}
		progress.Set(strings.Join(names, ", "))
		return len(names) == 0, nil
	})
}

// awaitLeftovers waits for the pods whose workloads are gone, for example by a command that was killed.
func (w *podWatcher) awaitLeftovers(ctx context.Context, staying users, grace *int64) error {
	return w.awaitGone(ctx, grace, func(pod *corev1.Pod) bool { return w.scope.isLeftover(pod, staying.workloads) })
}

func (w *podWatcher) shorten(ctx context.Context, pod *corev1.Pod, grace *int64) error {
	if grace == nil || !podstate.Terminating(pod) || pod.DeletionGracePeriodSeconds == nil {
		return nil
	}
	seconds := max(*grace, 1) // with 0, the pod's object would go while its containers still write
	if *pod.DeletionGracePeriodSeconds <= seconds {
		return nil
	}
	err := w.kube.CoreV1().Pods(w.scope.namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: &seconds,
		Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
	})
	return unlessGone(err)
}

// giveUpLost removes a deleted pod of a replicated project if the pod has no data and its node is lost. The pod would otherwise
// hold up every change of its service until the node returns.
func (w *podWatcher) giveUpLost(ctx context.Context, pod *corev1.Pod) error {
	forced := ptr.Deref(pod.DeletionGracePeriodSeconds, 1) == 0
	awaitsNode := podstate.Terminating(pod) && !forced && pod.Spec.NodeName != ""
	if !w.scope.owns(pod) || !awaitsNode {
		return nil
	}
	if translate.PreferredNode(&pod.Spec) == "" || translate.HasData(&pod.Spec) {
		return nil
	}
	if lost, err := w.isLost(ctx, pod.Spec.NodeName); !lost {
		return err
	}
	return unlessGone(w.kube.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(0)),
		Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
	}))
}

func (w *podWatcher) isLost(ctx context.Context, name string) (bool, error) {
	node, err := optional(w.kube.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{}))
	if node == nil || err != nil {
		return false, err
	}
	return slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable }), nil
}

// lostNote returns a note for the state of a pod whose node is lost, or "". Such a pod keeps the last state that the node has reported.
func (w *podWatcher) lostNote(ctx context.Context, pod *corev1.Pod) string {
	if pod.Spec.NodeName == "" || podstate.Ready(pod) || podstate.Done(pod) {
		return ""
	}
	if lost, err := w.isLost(ctx, pod.Spec.NodeName); err != nil || !lost { // no command fails for want of a note
		return ""
	}
	return fmt.Sprintf(" (node %s does not answer: see `wherry status`)", pod.Spec.NodeName)
}
