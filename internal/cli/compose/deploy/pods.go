package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/wherry-project/wherry/internal/api/podstate"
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
var errWatch = errors.New("watch the pods")

// watchPods calls check with the project's pods after each change, and once a second.
func (p *Project) watchPods(ctx context.Context, check podCheck) error {
	retry := backoff.Backoff{First: 100 * time.Millisecond, Last: 5 * time.Second}
	answered := time.Now()
	for {
		err := p.listAndWatch(ctx, func(pods []*corev1.Pod) (bool, error) {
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

func (p *Project) listAndWatch(ctx context.Context, check podCheck) error {
	client := p.Kube.CoreV1().Pods(p.Namespace)
	options := metav1.ListOptions{LabelSelector: translate.ProjectLabel + "=" + p.label()}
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

func podsByName(list *corev1.PodList) map[string]*corev1.Pod {
	pods := map[string]*corev1.Pod{}
	for i := range list.Items {
		pods[list.Items[i].Name] = &list.Items[i]
	}
	return pods
}

func sortedPods(pods map[string]*corev1.Pod) []*corev1.Pod {
	return slices.SortedFunc(maps.Values(pods), func(a, b *corev1.Pod) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
}

// containerStatus returns the status of a pod's container, or the zero value.
func containerStatus(pod *corev1.Pod, name string) corev1.ContainerStatus {
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if s.Name == name {
			return s
		}
	}
	return corev1.ContainerStatus{}
}

// awaitGone waits until no pod matches. grace, unless it is nil, shortens the grace period of the pods that are being
// deleted.
func (p *Project) awaitGone(ctx context.Context, grace *int64, matches func(*corev1.Pod) bool) error {
	began := time.Now()
	progress := p.Progress("waiting for pods to stop")
	defer progress.Done()
	return p.watchPods(ctx, func(pods []*corev1.Pod) (bool, error) {
		var names []string
		for _, pod := range filter.Slice(pods, matches) {
			names = append(names, pod.Name)
			if err := errors.Join(p.shorten(ctx, pod, grace), p.giveUpLost(ctx, pod)); err != nil {
				return false, err
			}
			limit := stopMargin
			if seconds := pod.Spec.TerminationGracePeriodSeconds; seconds != nil {
				limit += time.Duration(*seconds) * time.Second
			}
			if time.Since(began) > limit {
				return false, fmt.Errorf("pod %s has not stopped after %v: see `wherry why pod/%[1]s -n %[3]s`",
					pod.Name, limit, p.Namespace)
			}
		}
		progress.Set(strings.Join(names, ", "))
		return len(names) == 0, nil
	})
}

func (p *Project) shorten(ctx context.Context, pod *corev1.Pod, grace *int64) error {
	if grace == nil || !podstate.Terminating(pod) || pod.DeletionGracePeriodSeconds == nil {
		return nil
	}
	seconds := max(*grace, 1) // with 0, the pod's object would go while its containers still write
	if *pod.DeletionGracePeriodSeconds <= seconds {
		return nil
	}
	err := p.Kube.CoreV1().Pods(p.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: &seconds,
		Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
	})
	return unlessGone(err)
}

// unlessGone returns the error of a deletion with a precondition, unless the object is gone.
func unlessGone(err error) error {
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return err
}

// instance is a container of a service in one pod.
type instance struct {
	service
	pod *corev1.Pod
	// index counts the replicas from 1.
	index  int
	status corev1.ContainerStatus
}

// instances returns the containers of a service in its active pods or, if all pods have ended, in its last pods.
func instances(w *workload, s service, pods []*corev1.Pod) []instance {
	own := filter.Slice(pods, w.controls)
	chosen := filter.Slice(own, func(pod *corev1.Pod) bool { return !podstate.Done(pod) })
	if len(chosen) == 0 {
		chosen = own[max(len(own)-w.Replicas, 0):]
	}
	// A pod on a lost node stays beside its successor.
	if staying := filter.Slice(chosen, func(pod *corev1.Pod) bool { return !podstate.Terminating(pod) }); len(staying) >= max(w.Replicas, 1) {
		chosen = staying
	}
	var out []instance
	for i, pod := range chosen {
		out = append(out, instance{service: s, pod: pod, index: i + 1, status: containerStatus(pod, s.Container)})
	}
	return out
}

// shortName returns the name of a container in logs.
func (s service) shortName(index int) string {
	return cmp.Or(s.Alias, fmt.Sprintf("%s-%d", s.Name, index))
}

// containerName returns the name that Docker gives a container.
func (p *Project) containerName(s service, index int) string {
	return cmp.Or(s.Alias, p.Name+"-"+s.shortName(index))
}

// isOver reports whether the container has ended, and is not going to be restarted.
func (c instance) isOver() bool {
	exit := c.status.State.Terminated
	spec := container(&c.pod.Spec, c.Container)
	if exit == nil || spec == nil {
		return c.exit() != nil && podstate.Done(c.pod)
	}
	policy := c.pod.Spec.RestartPolicy
	isInit := slices.ContainsFunc(c.pod.Spec.InitContainers, func(init corev1.Container) bool { return init.Name == c.Container })
	if spec.RestartPolicy != nil {
		policy = corev1.RestartPolicy(*spec.RestartPolicy)
	} else if isInit && policy == corev1.RestartPolicyAlways {
		policy = corev1.RestartPolicyOnFailure
	}
	done := policy == corev1.RestartPolicyOnFailure && exit.ExitCode == 0 && exit.Reason != "NodeShutdown"
	return podstate.Done(c.pod) || policy == corev1.RestartPolicyNever || done
}

// exit returns the end of the container's last run, unless it runs again.
func (c instance) exit() *corev1.ContainerStateTerminated {
	if c.status.State.Running != nil {
		return nil
	}
	return cmp.Or(c.status.State.Terminated, c.status.LastTerminationState.Terminated)
}
