package hpa

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

const (
	// startup is the CPU initialization period, during which a pod's CPU usage counts only
	// while the pod is ready.
	startup = 5 * time.Minute
	// firstReady is the initial readiness delay. A pod that becomes unready later must have been ready
	// before.
	firstReady = 30 * time.Second
)

// groups holds the pods that count for a metric, by what is known about their usage.
type groups struct{ measured, unready, missing loads }

// group sorts the pods. Pods that are terminating or have failed do not count.
func (p *planner) group(m metric) (groups, error) {
	var g groups
	if len(p.pods) == 0 {
		return g, errNoPods
	}
	var requested int64
	for _, pod := range p.pods {
		if pod.DeletionTimestamp != nil || pod.Status.Phase == corev1.PodFailed {
			continue
		}
		var l load
		if m.percent {
			var err error
			if l.requested, err = m.request(pod); err != nil {
				return g, err
			}
		}
		used, known := m.values[pod.Name]
		if m.resource != "" {
			used, known = m.usage(p.usage[pod.Name])
		}
		switch {
		case pod.Status.Phase == corev1.PodPending:
			g.unready = append(g.unready, l)
		case !known:
			g.missing = append(g.missing, l)
		case m.resource == corev1.ResourceCPU && starting(pod, p.usage[pod.Name], p.now):
			g.unready = append(g.unready, l)
		default:
			l.used = used
			requested += l.requested
			g.measured = append(g.measured, l)
		}
	}
	if len(g.measured) == 0 {
		return g, errNoMetrics
	}
	if m.percent && requested == 0 {
		return g, errors.New("no metrics returned matched known pods")
	}
	return g, nil
}

// starting reports whether a pod's CPU usage is caused by its startup rather than by load.
func starting(pod *corev1.Pod, used *metricsv1beta1.PodMetrics, now time.Time) bool {
	ready := podstate.Condition(pod, corev1.PodReady)
	began := pod.Status.StartTime
	if ready == nil || began == nil {
		return true
	}
	if began.Add(startup).After(now) && !wallclock.Ahead(began.Time, now) {
		return ready.Status == corev1.ConditionFalse || used.Timestamp.Time.Before(ready.LastTransitionTime.Add(used.Window.Duration))
	}
	return ready.Status == corev1.ConditionFalse && began.Add(firstReady).After(ready.LastTransitionTime.Time)
}

// usage returns the measured usage of a pod. ok is false if a part of it is missing.
func (m metric) usage(pod *metricsv1beta1.PodMetrics) (sum int64, ok bool) {
	if pod == nil {
		return 0, false
	}
	for _, c := range pod.Containers {
		if m.container != "" && m.container != c.Name {
			continue
		}
		q, found := c.Usage[m.resource]
		if !found {
			return 0, false
		}
		sum += q.MilliValue()
		ok = true
	}
	return sum, ok
}

// request returns the pod-level request or, if that is not set, the sum of the containers'
// requests.
func (m metric) request(pod *corev1.Pod) (int64, error) {
	if r := pod.Spec.Resources; m.container == "" && r != nil && len(r.Requests) > 0 {
		q, ok := podspec.Requests(&pod.Spec)[m.resource]
		if !ok {
			return 0, fmt.Errorf("missing pod-level request for %s in Pod %s", m.resource, pod.Name)
		}
		return q.MilliValue(), nil
	}
	var sum int64
	add := func(c *corev1.Container) error {
		if m.container != "" && m.container != c.Name {
			return nil
		}
		q, ok := c.Resources.Requests[m.resource]
		if !ok {
			return fmt.Errorf("missing request for %s in container %s of Pod %s", m.resource, c.Name, pod.Name)
		}
		sum += q.MilliValue()
		return nil
	}
	for i := range pod.Spec.Containers {
		if err := add(&pod.Spec.Containers[i]); err != nil {
			return 0, err
		}
	}
	for i := range pod.Spec.InitContainers {
		if c := &pod.Spec.InitContainers[i]; podspec.Sidecar(c) {
			if err := add(c); err != nil {
				return 0, err
			}
		}
	}
	return sum, nil
}
