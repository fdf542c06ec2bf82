package hpa

import (
	"errors"
	"fmt"
	"math"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
)

// tolerance is the default relative distance from the target within which nothing is scaled.
const tolerance = 0.1

// failure is why a metric does not yield a number of replicas.
type failure struct {
	// reason is used in the Event and the condition; what names the missing value.
	reason, what string
	cause        error
}

// metric is a metric that each pod has.
type metric struct {
	// resource is the resource whose usage is measured. For other metrics resource is empty, and values holds the
	// values by pod.
	resource corev1.ResourceName
	values   map[string]int64
	// container is the only container that counts, or empty.
	container string
	// target is the wanted average: in percent of the requests if percent, and otherwise in thousandths
	// of the resource's unit.
	target  int64
	percent bool
}

func metricOf(name corev1.ResourceName, container string, t *autoscalingv2.MetricTarget) metric {
	if t.AverageValue != nil {
		return metric{resource: name, container: container, target: t.AverageValue.MilliValue()}
	}
	// validation ensures that one target is set
	return metric{resource: name, container: container, target: int64(*t.AverageUtilization), percent: true}
}

// String returns the name of the metric in conditions and Events.
func (m metric) String() string {
	switch {
	case !m.percent:
		return fmt.Sprintf("%s resource", m.resource)
	case m.container != "":
		return fmt.Sprintf("%s container resource utilization (percentage of request)", m.resource)
	}
	return fmt.Sprintf("%s resource utilization (percentage of request)", m.resource)
}

// evaluate returns the number of replicas that a metric calls for, and the metric's name.
func (p *planner) evaluate(
	s *autoscalingv2.MetricSpec, from reading, status *autoscalingv2.MetricStatus,
) (n int32, name string, failed *failure) {
	status.Type = s.Type
	var now autoscalingv2.MetricValueStatus
	err := from.err
	switch s.Type {
	case autoscalingv2.ResourceMetricSourceType:
		m := metricOf(s.Resource.Name, "", &s.Resource.Target)
		if n, now, err = p.replicasForUsage(m); err != nil {
			return 0, "", &failure{"FailedGetResourceMetric", fmt.Sprintf("failed to get %s resource metric value", m.resource), err}
		}
		status.Resource = &autoscalingv2.ResourceMetricStatus{Name: m.resource, Current: now}
		return n, m.String(), nil
	case autoscalingv2.ContainerResourceMetricSourceType:
		m := metricOf(s.ContainerResource.Name, s.ContainerResource.Container, &s.ContainerResource.Target)
		if n, now, err = p.replicasForUsage(m); err != nil {
			return 0, "", &failure{"FailedGetContainerResourceMetric",
				fmt.Sprintf("failed to get %s container metric value", m.container), err}
		}
		status.ContainerResource = &autoscalingv2.ContainerResourceMetricStatus{Name: m.resource, Container: m.container, Current: now}
		return n, m.String(), nil
	case autoscalingv2.PodsMetricSourceType:
		if err == nil {
			n, now, err = p.replicasFor(metric{values: from.pods, target: s.Pods.Target.AverageValue.MilliValue()})
		}
		if err != nil {
			return 0, "", &failure{"FailedGetPodsMetric", "failed to get pods metric value", err}
		}
		status.Pods = &autoscalingv2.PodsMetricStatus{Metric: s.Pods.Metric, Current: now}
		return n, "pods metric " + s.Pods.Metric.Name, nil
	case autoscalingv2.ObjectMetricSourceType:
		if err == nil {
			n, now, err = p.replicasForTotal(from.total, &s.Object.Target)
		}
		if err != nil {
			return 0, "", &failure{"FailedGetObjectMetric", "failed to get object metric value", err}
		}
		status.Object = &autoscalingv2.ObjectMetricStatus{DescribedObject: s.Object.DescribedObject, Metric: s.Object.Metric, Current: now}
		return n, s.Object.DescribedObject.Kind + " metric " + s.Object.Metric.Name, nil
	case autoscalingv2.ExternalMetricSourceType:
		if err == nil {
			n, now, err = p.replicasForTotal(from.total, &s.External.Target)
		}
		if err != nil {
			return 0, "", &failure{"FailedGetExternalMetric", fmt.Sprintf("failed to get %s external metric value",
				s.External.Metric.Name), err}
		}
		status.External = &autoscalingv2.ExternalMetricStatus{Metric: s.External.Metric, Current: now}
		return n, fmt.Sprintf("external metric %s(%+v)", s.External.Metric.Name, s.External.Metric.Selector), nil
	}
	return 0, "", &failure{"InvalidMetricSourceType", "unknown metric", fmt.Errorf("unknown metric source type %q", s.Type)}
}

// replicasForUsage returns the number of replicas for a metric of the pods' resource usage, and its current average.
func (p *planner) replicasForUsage(m metric) (n int32, now autoscalingv2.MetricValueStatus, err error) {
	if p.usageErr != nil {
		err = fmt.Errorf("unable to get metrics for resource %s: %w", m.resource, p.usageErr)
	} else {
		n, now, err = p.replicasFor(m)
	}
	if err != nil {
		what := "usage"
		if m.percent {
			what = "utilization"
		}
		return 0, now, fmt.Errorf("failed to get %s %s: %w", m.resource, what, err)
	}
	return n, now, nil
}

// replicasFor returns the number of replicas at which the pods' average usage would meet the target,
// and the current average. Unready pods count as idle when scaling up, and are ignored otherwise.
// Pods without measurements count as idle or as fully used, whichever scales less.
func (p *planner) replicasFor(m metric) (int32, autoscalingv2.MetricValueStatus, error) {
	var now autoscalingv2.MetricValueStatus
	g, err := p.group(m)
	if err != nil {
		return 0, now, err
	}
	average, percent := g.measured.average()
	format := apiresource.DecimalSI
	if m.resource == corev1.ResourceMemory {
		format = apiresource.BinarySI
	}
	now.AverageValue = apiresource.NewMilliQuantity(average, format)
	if m.percent {
		now.AverageUtilization = new(int32(min(percent, math.MaxInt32)))
	}
	first := m.level(g.measured)
	all := g.measured
	switch {
	case first > m.target:
		all = slices.Concat(all, idle(g.unready), idle(g.missing))
	case first < m.target:
		all = slices.Concat(all, m.full(g.missing))
	}
	level := m.level(all)
	n := replicas(float64(level) * float64(len(all)) / float64(m.target))
	switch ratio := float64(level) / float64(m.target); {
	case p.tolerated(ratio), first > m.target != (level > m.target):
		return p.current, now, nil // the assumed values must not reverse the direction
	case ratio > 1:
		return max(n, p.current), now, nil
	}
	return min(n, p.current), now, nil
}

// tolerated reports whether the usage is so near to the target that nothing is scaled.
func (p *planner) tolerated(ratio float64) bool {
	up := tolerance
	down := tolerance
	if b := p.hpa.Spec.Behavior; b != nil {
		if b.ScaleUp != nil && b.ScaleUp.Tolerance != nil {
			up = b.ScaleUp.Tolerance.AsApproximateFloat64()
		}
		if b.ScaleDown != nil && b.ScaleDown.Tolerance != nil {
			down = b.ScaleDown.Tolerance.AsApproximateFloat64()
		}
	}
	return 1-down <= ratio && ratio <= 1+up
}

// load is the usage and the request of one pod, in thousandths of the resource's unit.
type load struct{ used, requested int64 }

type loads []load

// average returns the average usage, also in percent of the requests.
func (l loads) average() (value, percent int64) {
	var used, requested int64
	for _, pod := range l {
		used += pod.used
		requested += pod.requested
	}
	if requested > 0 {
		percent = used * 100 / requested
	}
	return used / int64(len(l)), percent
}

// level returns the average usage in the unit of the target.
func (m metric) level(l loads) int64 {
	value, percent := l.average()
	if m.percent {
		return percent
	}
	return value
}

func idle(l loads) loads {
	out := make(loads, len(l))
	for i := range l {
		out[i].requested = l[i].requested
	}
	return out
}

// full returns l with each pod's usage set to the target or to the pod's requests, whichever
// is higher.
func (m metric) full(l loads) loads {
	out := make(loads, len(l))
	for i := range l {
		out[i] = load{m.target, l[i].requested}
		if m.percent {
			out[i].used = l[i].requested * max(100, m.target) / 100
		}
	}
	return out
}

var (
	errNoPods    = errors.New("no pods returned by selector while calculating replica count")
	errNoMetrics = errors.New("did not receive metrics for targeted pods (pods might be unready)")
)
