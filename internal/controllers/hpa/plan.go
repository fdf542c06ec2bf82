package hpa

import (
	"errors"
	"fmt"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"k8s.io/utils/ptr"
)

var errNoSelector = errors.New("selector is required")

// state is the input of a plan.
type state struct {
	hpa    *autoscalingv2.HorizontalPodAutoscaler
	target *target
	// pods holds the pods that the target selects.
	pods []*corev1.Pod
	// others names the other autoscalers whose targets select some of these pods.
	others []string
	// usage holds the measured resource usage by pod. If it could not be read, usageErr is the error.
	usage    map[string]*metricsv1beta1.PodMetrics
	usageErr error
	// readings holds the values from the metrics API servers, in the order of the autoscaler's metrics.
	readings []reading
	history  *history
	now      time.Time
}

// decision is the result of a plan.
type decision struct {
	// replicas is the number of replicas that the target gets. reason explains a change.
	replicas int32
	reason   string
	// proposal is the number of replicas that the metrics call for, if measured.
	proposal int32
	measured bool
	status   autoscalingv2.HorizontalPodAutoscalerStatus
	events   []event
}

// event is an Event about the autoscaler.
type event struct{ kind, reason, message string }

func (d *decision) event(kind, reason, message string) {
	d.events = append(d.events, event{kind, reason, message})
}

type planner struct {
	state
	decision
	current int32
}

// plan decides how many replicas the target of an autoscaler gets.
func plan(s state) decision {
	p := &planner{state: s, current: s.target.spec.Replicas}
	p.status = *s.hpa.Status.DeepCopy()
	p.status.CurrentReplicas = p.current
	p.status.CurrentMetrics = nil
	p.replicas = p.current
	p.condition(autoscalingv2.AbleToScale, true, "SucceededGetScale", "the HPA controller was able to get the target's current scale")
	spec := &s.hpa.Spec
	switch least := ptr.Deref(spec.MinReplicas, 1); {
	case p.current == 0 && !scaledToZero(s.hpa): // a user has stopped the target
		p.condition(autoscalingv2.ScalingActive, false, "ScalingDisabled",
			"scaling is disabled since the replica count of the target is zero")
	case p.current > spec.MaxReplicas:
		p.replicas = spec.MaxReplicas
		p.reason = "Current number of replicas above Spec.MaxReplicas"
	case p.current < least:
		p.replicas = least
		p.reason = "Current number of replicas below Spec.MinReplicas"
	default:
		if err := p.measure(); err != nil {
			p.event(corev1.EventTypeWarning, "FailedComputeMetricsReplicas", err.Error())
			p.markZero()
			return p.decision // the status keeps the last desired replicas
		}
		p.replicas = p.limit(p.proposal)
	}
	p.status.DesiredReplicas = p.replicas
	p.markZero()
	return p.decision
}

// scaledToZero reports whether the autoscaler's last change removed all replicas.
func scaledToZero(h *autoscalingv2.HorizontalPodAutoscaler) bool {
	return slices.ContainsFunc(h.Status.Conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool {
		return c.Type == autoscalingv2.ScaledToZero && c.Status == corev1.ConditionTrue
	})
}

// markZero sets the condition ScaledToZero. An autoscaler that has never removed all replicas does not get it.
func (p *planner) markZero() {
	switch {
	case p.current > 0 && p.replicas == 0:
		p.condition(autoscalingv2.ScaledToZero, true, "ScaledToZero", "the HPA controller scaled the workload to zero")
	case p.current > 0 && scaledToZero(p.hpa):
		p.unmarkZero(p.now)
	}
}

func (d *decision) unmarkZero(now time.Time) {
	setCondition(&d.status, now, autoscalingv2.ScaledToZero, corev1.ConditionFalse, "NotScaledToZero",
		"the HPA controller did not scale the workload to zero")
}

// measure sets the proposal to the largest number of replicas that a metric calls for. While
// any metric is unknown, the target is not scaled down.
func (p *planner) measure() error {
	if err := p.checkSelector(); err != nil {
		return err
	}
	specs := p.hpa.Spec.Metrics
	p.status.CurrentMetrics = make([]autoscalingv2.MetricStatus, len(specs))
	var first *failure
	failed := 0
	by := ""
	for i := range specs {
		n, name, err := p.evaluate(&specs[i], p.readings[i], &p.status.CurrentMetrics[i])
		if err != nil {
			p.event(corev1.EventTypeWarning, err.reason, err.cause.Error())
			failed++
			if first == nil {
				first = err
			}
			continue
		}
		if by == "" || n > p.proposal {
			p.proposal = n
			by = name
		}
	}
	var err error
	if first != nil {
		err = fmt.Errorf("invalid metrics (%d invalid out of %d), first error is: %s: %w", failed, len(specs), first.what, first.cause)
	}
	shrinksBlindly := first != nil && p.proposal < p.current // the unknown metric might call for more replicas
	if by == "" || shrinksBlindly {
		p.condition(autoscalingv2.ScalingActive, false, first.reason,
			fmt.Sprintf("the HPA was unable to compute the replica count: %v", first.cause))
		return err
	}
	p.measured = true
	p.condition(autoscalingv2.ScalingActive, true, "ValidMetricFound",
		"the HPA was able to successfully calculate a replica count from "+by)
	p.reason = by + " above target"
	if p.proposal < p.current {
		p.reason = "All metrics below target"
	}
	return nil
}

// checkSelector checks that the target selects pods that no other autoscaler scales.
func (p *planner) checkSelector() error {
	err := p.target.selectorErr
	event := "InvalidSelector"
	reason := "InvalidSelector"
	message := ""
	switch {
	case errors.Is(err, errNoSelector):
		event = "SelectorRequired"
		message = "the HPA target's scale is missing a selector"
	case err != nil:
		message = err.Error()
	case len(p.others) > 0:
		all := slices.Sorted(slices.Values(append([]string{p.hpa.Namespace + "/" + p.hpa.Name}, p.others...)))
		err = fmt.Errorf("pods by selector %v are controlled by multiple HPAs: %v", p.target.selector, all)
		event = "AmbiguousSelector"
		reason = "AmbiguousSelector"
		message = err.Error()
	default:
		return nil
	}
	p.event(corev1.EventTypeWarning, event, err.Error())
	p.condition(autoscalingv2.ScalingActive, false, reason, message)
	return err
}

func (p *planner) condition(t autoscalingv2.HorizontalPodAutoscalerConditionType, is bool, reason, message string) {
	status := corev1.ConditionFalse
	if is {
		status = corev1.ConditionTrue
	}
	setCondition(&p.status, p.now, t, status, reason, message)
}

// setCondition sets a condition. The transition time changes only with the condition's status.
func setCondition(s *autoscalingv2.HorizontalPodAutoscalerStatus, now time.Time, t autoscalingv2.HorizontalPodAutoscalerConditionType,
	status corev1.ConditionStatus, reason, message string,
) {
	i := slices.IndexFunc(s.Conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool { return c.Type == t })
	if i < 0 {
		i = len(s.Conditions)
		s.Conditions = append(s.Conditions, autoscalingv2.HorizontalPodAutoscalerCondition{Type: t})
	}
	c := &s.Conditions[i]
	if c.Status != status {
		c.LastTransitionTime = *timeOf(now)
	}
	c.Status = status
	c.Reason = reason
	c.Message = message
}

func timeOf(t time.Time) *metav1.Time { return &metav1.Time{Time: t.Truncate(time.Second)} }
