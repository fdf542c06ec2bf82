package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/report"
)

const (
	// startLimit is how long a container may take to start, and completionLimit how long a dependency may run, unless the
	// user sets a limit.
	startLimit      = 30 * time.Minute
	completionLimit = 24 * time.Hour
	// placementLimit is how long a pod may be missing, fit on no node, or lack a part of its configuration.
	placementLimit = 2 * time.Minute
)

// fatalReasons are the reasons of a waiting container that need the user.
var fatalReasons = []string{
	"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerError", "RunContainerError", "StartError",
}

// starter starts workloads as their dependencies allow.
type starter struct {
	*Project
	all []*workload
	// before has the pods from before the first write.
	before []*corev1.Pod
	// writes has the step that starts a workload. A workload without one is left as it is.
	writes map[*workload]func(context.Context) error
	// finished has the workloads that have succeeded, and do not run again.
	finished map[*workload]bool
	grace    *int64

	waited     atomic.Bool // a workload was written, or its pods in before did not meet a condition
	conditions sync.Map    // from a dependency's service and condition to a function that waits for it once
	runs       sync.Map    // from the ID of a container's run to the time at which it was first seen
}

func (s *starter) run(ctx context.Context) error {
	return inOrder(ctx, s.all, prerequisites(s.all), func(ctx context.Context, w *workload) error {
		write := s.writes[w]
		if write == nil && s.finished[w] {
			return nil
		}
		event := "Running"
		if write != nil {
			event = "Started"
			if err := s.awaitDependencies(ctx, w); err != nil {
				return err
			}
			if err := write(ctx); err != nil {
				return fmt.Errorf("%v: %w", w.key(), err)
			}
		}
		for _, service := range w.Services {
			if err := s.await(ctx, w, service, types.ServiceConditionStarted); err != nil {
				return err
			}
		}
		s.out.report(w, event)
		return nil
	})
}

func (s *starter) awaitDependencies(ctx context.Context, w *workload) error {
	var g errgroup.Group
	for _, d := range w.DependsOn {
		other, service := find(s.all, d.Service)
		if other == nil || d.Condition == types.ServiceConditionStarted {
			continue
		}
		g.Go(func() error {
			err := s.awaitOnce(ctx, other, service, d.Condition)
			switch {
			case err == nil || ctx.Err() != nil:
				return err
			case d.Optional:
				s.out.warn("optional dependency failed to start: %v", err)
				return nil
			default:
				return fmt.Errorf("dependency failed to start: %w", err)
			}
		})
	}
	return g.Wait()
}

// awaitHealthy waits until all services are healthy or have ended well, and each awaited service has completed.
func (s *starter) awaitHealthy(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, w := range s.all {
		for _, service := range w.Services {
			condition := readyOrCompleted
			if s.awaitsCompletion(service) {
				condition = types.ServiceConditionCompletedSuccessfully
			}
			g.Go(func() error { return s.awaitOnce(ctx, w, service, condition) })
		}
	}
	return g.Wait()
}

// readyOrCompleted is the condition of --wait.
const readyOrCompleted = "ready_or_completed"

func (s *starter) awaitsCompletion(of service) bool {
	return slices.ContainsFunc(s.all, func(w *workload) bool {
		return slices.ContainsFunc(w.DependsOn, func(d dependency) bool {
			return d.Service == of.Name && d.Condition == types.ServiceConditionCompletedSuccessfully && !d.Optional
		})
	})
}

func (s *starter) awaitOnce(ctx context.Context, w *workload, of service, condition string) error {
	wait, _ := s.conditions.LoadOrStore([2]string{of.Name, condition}, sync.OnceValue(func() error {
		s.out.reportService(w, of, "Waiting")
		if err := s.await(ctx, w, of, condition); err != nil {
			return err
		}
		event := "Healthy"
		if condition == types.ServiceConditionCompletedSuccessfully || s.finished[w] {
			event = "Exited"
		}
		s.out.reportService(w, of, event)
		return nil
	}))
	return wait.(func() error)()
}

// await waits until all containers of a service meet a condition.
func (s *starter) await(ctx context.Context, w *workload, of service, condition string) error {
	if s.finished[w] {
		return nil
	}
	progress := s.Progress("waiting for " + of.Name)
	defer progress.Done()
	began := time.Now()
	hadPod := began
	var culprit *instance
	check := func(pods []*corev1.Pod) (bool, error) {
		current := filter.Slice(pods, func(pod *corev1.Pod) bool { return s.isCurrent(w, pod) })
		met := 0
		for i, pod := range current {
			c := instance{service: of, pod: pod, index: i + 1, status: containerStatus(pod, of.Container)}
			ok, err := s.meets(c, condition, time.Since(began))
			if err != nil {
				culprit = &c
				return false, fmt.Errorf("container %s %w", s.scope.containerName(of, c.index), err)
			}
			if ok {
				met++
			} else {
				progress.Set(c.delay())
			}
		}
		for _, pod := range filter.Slice(pods, w.controls) {
			if podstate.Done(pod) && !slices.Contains(current, pod) {
				continue
			}
			hadPod = time.Now()
			if err := s.watcher.shorten(ctx, pod, s.grace); err != nil {
				return false, err
			}
		}
		replicasOverdue := len(current) < w.Replicas && time.Since(began) > startLimit
		if time.Since(hadPod) > placementLimit || replicasOverdue {
			return false, fmt.Errorf("service %s gets no container: see `wherry why %[1]s`", of.Name)
		}
		return met >= w.Replicas, nil
	}
	if s.writes[w] == nil {
		if done, err := check(s.before); done && err == nil {
			return nil
		}
	}
	s.waited.Store(true)
	err := s.watcher.of(w).watch(ctx, check)
	if err != nil && culprit != nil {
		return fmt.Errorf("%w%s%s", err, s.logs.checkOutput(ctx, *culprit), s.logs.tail(ctx, *culprit))
	}
	return err
}

// isCurrent reports whether a pod is one whose fate counts for a workload.
func (s *starter) isCurrent(w *workload, pod *corev1.Pod) bool {
	if !w.controls(pod) || pod.DeletionTimestamp != nil || pod.Annotations[hashKey] != w.hash() {
		return false
	}
	endedBefore := slices.ContainsFunc(s.before, func(old *corev1.Pod) bool { return old.UID == pod.UID && podstate.Done(old) })
	retried := pod.Status.Phase == corev1.PodFailed && pod.Spec.RestartPolicy != corev1.RestartPolicyNever
	replaced := w.GetKind() == deploymentKind || retried
	return !endedBefore || !replaced
}

// meets reports whether a container meets a condition. It returns an error if the container will not, or has had its
// time.
func (c instance) meets(condition string, waited time.Duration) (bool, error) {
	exit := c.exit()
	if err := c.startFailure(waited); err != nil {
		return false, err
	}
	succeeded := c.isOver() && exit.ExitCode == 0
	crashLoops := exit != nil && c.waitingReason() == "CrashLoopBackOff"
	crashed := c.isOver() || crashLoops
	switch {
	case condition == types.ServiceConditionStarted && exit != nil && c.obstacle() != "":
		return false, c.restartFailure(waited)
	case condition == types.ServiceConditionStarted:
		return c.status.State.Running != nil || exit != nil, nil
	case condition == types.ServiceConditionCompletedSuccessfully && waited > completionLimit:
		return false, fmt.Errorf("has not completed after %v", completionLimit)
	case succeeded && condition != types.ServiceConditionHealthy:
		return true, nil
	case crashed:
		return false, fmt.Errorf("exited (%d)", exit.ExitCode)
	case condition == types.ServiceConditionCompletedSuccessfully:
		return false, nil
	case c.status.Ready:
		return true, nil
	case waited > cmp.Or(c.Unhealthy, startLimit):
		return false, fmt.Errorf("is unhealthy after %v", cmp.Or(c.Unhealthy, startLimit))
	default:
		return false, nil
	}
}

// startFailure returns why a container cannot start, or nil.
func (c instance) startFailure(waited time.Duration) error {
	for _, s := range slices.Concat(c.pod.Status.InitContainerStatuses, c.pod.Status.ContainerStatuses) {
		other := instance{status: s}
		exit := other.exit()
		switch {
		case exit != nil && exit.Reason == "StartError":
			return fmt.Errorf("cannot start: %s", exit.Message)
		case slices.Contains(fatalReasons, other.waitingReason()):
			return fmt.Errorf("cannot start: %s: %s", s.State.Waiting.Reason, report.InComposeTerms(s.State.Waiting.Message))
		case s.Name != c.Container && other.waitingReason() == "CrashLoopBackOff" && c.pod.Status.Phase == corev1.PodPending:
			return fmt.Errorf("cannot start, because %s fails: see `wherry -n %s logs %s -c %[1]s`", s.Name, c.pod.Namespace, c.pod.Name)
		}
	}
	blocked := c.pod.Spec.NodeName == "" || c.waitingReason() == "CreateContainerConfigError"
	switch {
	case c.status.State.Running != nil || c.exit() != nil:
		return nil
	case podstate.Done(c.pod):
		return fmt.Errorf("cannot start: %s %s", c.pod.Status.Reason, report.InComposeTerms(c.pod.Status.Message))
	case blocked && waited > placementLimit, waited > startLimit:
		return fmt.Errorf("has not started: %s; see `wherry why %s`", c.delay(), c.Name)
	default:
		return nil
	}
}

// restartFailure returns an error once a container that has run before has had its time to get past an obstacle. The limit is short,
// because the services that depend on the container may be stopped meanwhile.
func (c instance) restartFailure(waited time.Duration) error {
	if waited <= placementLimit {
		return nil
	}
	return fmt.Errorf("cannot restart: %s; see `wherry why %s`", c.obstacle(), c.Name)
}

func (c instance) waitingReason() string {
	if w := c.status.State.Waiting; w != nil {
		return w.Reason
	}
	return ""
}

// obstacle says why the node cannot prepare the container's next run, for example because a disk is not mounted. It returns "" if
// nothing is in the way, or if no run is due.
func (c instance) obstacle() string {
	setUp := podstate.Condition(c.pod, corev1.PodReadyToStartContainers)
	switch {
	case c.status.State.Running != nil || c.isOver():
		return ""
	case setUp != nil && setUp.Message != "":
		return report.InComposeTerms(setUp.Message)
	case c.waitingReason() == "CreateContainerConfigError":
		return c.waitingReason() + ": " + report.InComposeTerms(c.status.State.Waiting.Message)
	default:
		return ""
	}
}

// delay says what a container is waiting for.
func (c instance) delay() string {
	scheduled := podstate.Condition(c.pod, corev1.PodScheduled)
	switch waiting := c.status.State.Waiting; {
	case scheduled != nil && scheduled.Status == corev1.ConditionFalse:
		return report.InComposeTerms(scheduled.Message)
	case c.obstacle() != "":
		return c.obstacle()
	case c.waitingReason() == "PodInitializing":
		return "waiting for its hooks or dependencies"
	case c.waitingReason() == "CrashLoopBackOff" && c.exit() != nil:
		return fmt.Sprintf("exited (%d), and restarts", c.exit().ExitCode)
	case waiting != nil:
		return strings.TrimSuffix(waiting.Reason+": "+report.InComposeTerms(waiting.Message), ": ")
	case c.status.State.Running != nil && !c.status.Ready:
		return "not healthy yet"
	default:
		return string(c.pod.Status.Phase)
	}
}
