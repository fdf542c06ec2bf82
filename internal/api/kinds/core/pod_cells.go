package core

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// These reasons get special treatment in the table of pods.
const (
	reasonNodeLost     = "NodeLost"
	reasonInitializing = "PodInitializing"
	reasonCompleted    = "Completed"
)

func podColumns() []metav1.TableColumnDefinition {
	spec := corev1.PodSpec{}.SwaggerDoc()
	status := corev1.PodStatus{}.SwaggerDoc()
	return []metav1.TableColumnDefinition{
		api.NameColumn(),
		api.TextColumn("Ready", "How many of the pod's containers are ready, out of all that run side by side."),
		api.TextColumn("Status", "What the pod, or the container that matters most, is doing."),
		api.TextColumn("Restarts", "How often the pod's containers were started again, and when last."),
		api.AgeColumn(),
		wideText("IP", status["podIP"]),
		wideText("Node", spec["nodeName"]),
		wideText("Nominated Node", status["nominatedNodeName"]),
		wideText("Readiness Gates", spec["readinessGates"]),
	}
}

func podCells(obj api.Object, now time.Time) ([]any, []metav1.TableRowCondition) {
	p := obj.(*corev1.Pod)
	s := summarize(p)
	restarts := fmt.Sprint(s.restarts)
	if s.restarts != 0 && !s.restarted.IsZero() {
		restarts = fmt.Sprintf("%d (%s ago)", s.restarts, api.Age(s.restarted, now))
	}
	ip := p.Status.PodIP
	if len(p.Status.PodIPs) > 0 {
		ip = p.Status.PodIPs[0].IP
	}
	return []any{
		p.Name, fmt.Sprintf("%d/%d", s.ready, s.total), s.reason, restarts, api.Age(p.CreationTimestamp, now),
		orNone(ip), orNone(p.Spec.NodeName), orNone(p.Status.NominatedNodeName), readinessGates(p),
	}, completed(p)
}

func orNone(s string) string {
	if s == "" {
		return api.CellNone
	}
	return s
}

func completed(p *corev1.Pod) []metav1.TableRowCondition {
	message := ""
	switch p.Status.Phase {
	case corev1.PodSucceeded:
		message = "The pod has completed successfully."
	case corev1.PodFailed:
		message = "The pod failed."
	default:
		return nil
	}
	return []metav1.TableRowCondition{{Type: metav1.RowCompleted, Status: metav1.ConditionTrue,
		Reason: string(p.Status.Phase), Message: message}}
}

func readinessGates(p *corev1.Pod) string {
	if len(p.Spec.ReadinessGates) == 0 {
		return api.CellNone
	}
	n := 0
	for _, g := range p.Spec.ReadinessGates {
		if podCondition(p, g.ConditionType) {
			n++
		}
	}
	return fmt.Sprintf("%d/%d", n, len(p.Spec.ReadinessGates))
}

// podCondition reports whether a condition is set and true.
func podCondition(p *corev1.Pod, t corev1.PodConditionType) bool {
	for _, c := range p.Status.Conditions {
		if c.Type == t {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// summary holds the data for a pod's table row.
type summary struct {
	ready, total int
	reason       string
	restarts     int
	restarted    metav1.Time
}

func summarize(p *corev1.Pod) summary {
	s := summary{total: len(p.Spec.Containers), reason: string(p.Status.Phase)}
	if p.Status.Reason != "" {
		s.reason = p.Status.Reason
	}
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Reason == corev1.PodReasonSchedulingGated {
			s.reason = corev1.PodReasonSchedulingGated
		}
	}
	sidecars := map[string]bool{}
	for i := range p.Spec.InitContainers {
		if podspec.Sidecar(&p.Spec.InitContainers[i]) {
			sidecars[p.Spec.InitContainers[i].Name] = true
			s.total++
		}
	}
	if initialized := s.addInit(p, sidecars); initialized || podCondition(p, corev1.PodInitialized) {
		s.restarts = 0
		s.restarted = metav1.Time{}
		for _, c := range p.Status.InitContainerStatuses {
			if sidecars[c.Name] {
				s.count(&c)
			}
		}
		s.addApps(p)
	}
	if p.Status.Phase == corev1.PodFailed && p.Status.Reason != "" && !everRan(p) {
		s.reason = p.Status.Reason // the containers wait for a start that will not come
	}
	switch {
	case p.DeletionTimestamp == nil:
	case p.Status.Reason == reasonNodeLost:
		s.reason = "Unknown"
	case !podstate.Done(p):
		s.reason = "Terminating"
	}
	return s
}

// everRan reports whether a container of the pod has left its first waiting state.
func everRan(p *corev1.Pod) bool {
	ran := func(c corev1.ContainerStatus) bool {
		return c.State.Waiting == nil || c.LastTerminationState.Terminated != nil
	}
	return slices.ContainsFunc(p.Status.InitContainerStatuses, ran) || slices.ContainsFunc(p.Status.ContainerStatuses, ran)
}

func (s *summary) count(c *corev1.ContainerStatus) {
	s.restarts += int(c.RestartCount)
	if t := c.LastTerminationState.Terminated; t != nil && s.restarted.Before(&t.FinishedAt) {
		s.restarted = t.FinishedAt
	}
}

// addInit adds the init containers up to the first unfinished container, and
// reports whether all are finished.
func (s *summary) addInit(p *corev1.Pod, sidecars map[string]bool) bool {
	for i := range p.Status.InitContainerStatuses {
		c := &p.Status.InitContainerStatuses[i]
		s.count(c)
		ended := c.State.Terminated
		waiting := c.State.Waiting
		switch {
		case ended != nil && ended.ExitCode == 0:
			continue
		case sidecars[c.Name] && ptr.Deref(c.Started, false):
			if c.Ready {
				s.ready++
			}
			continue
		case ended != nil:
			s.reason = "Init:" + endReason(ended)
		case waiting != nil && waiting.Reason != "" && waiting.Reason != reasonInitializing:
			s.reason = "Init:" + waiting.Reason
		default:
			s.reason = fmt.Sprintf("Init:%d/%d", i, len(p.Spec.InitContainers))
		}
		return false
	}
	return true
}

func endReason(t *corev1.ContainerStateTerminated) string {
	switch {
	case t.Reason != "":
		return t.Reason
	case t.Signal != 0:
		return fmt.Sprintf("Signal:%d", t.Signal)
	}
	return fmt.Sprintf("ExitCode:%d", t.ExitCode)
}

func (s *summary) addApps(p *corev1.Pod) {
	running := false
	for i := len(p.Status.ContainerStatuses) - 1; i >= 0; i-- {
		c := &p.Status.ContainerStatuses[i]
		s.count(c)
		switch {
		case c.State.Waiting != nil && c.State.Waiting.Reason != "":
			s.reason = c.State.Waiting.Reason
		case c.State.Terminated != nil:
			s.reason = endReason(c.State.Terminated)
		case c.Ready && c.State.Running != nil:
			running = true
			s.ready++
		}
	}
	if s.reason != reasonCompleted || !running {
		return
	}
	s.reason = "NotReady"
	if podCondition(p, corev1.PodReady) {
		s.reason = "Running"
	}
}
