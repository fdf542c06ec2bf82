package autoscaling

import (
	"fmt"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// The limits of scaling rules, in seconds.
const (
	maxWindow = 3600
	maxPeriod = 1800
)

func validate(h *autoscalingv2.HorizontalPodAutoscaler) field.ErrorList {
	s := &h.Spec
	at := field.NewPath("spec")
	var errs field.ErrorList
	errs = append(errs, api.NotNegative(at.Child("minReplicas"), int64(ptr.Deref(s.MinReplicas, 1)))...)
	if ptr.Deref(s.MinReplicas, 1) == 0 && !MeasuresWithoutPods(s) {
		errs = append(errs,
			field.Forbidden(at.Child("metrics"), "must specify at least one Object or External metric to support scaling to zero replicas"))
	}
	if s.MaxReplicas < 1 {
		errs = append(errs, field.Invalid(at.Child("maxReplicas"), s.MaxReplicas, "must be greater than 0"))
	}
	if s.MinReplicas != nil && s.MaxReplicas < *s.MinReplicas {
		errs = append(errs, field.Invalid(at.Child("maxReplicas"), s.MaxReplicas, "must be greater than or equal to `minReplicas`"))
	}
	errs = append(errs, validateReference(s.ScaleTargetRef, at.Child("scaleTargetRef"))...)
	if r := s.ScaleTargetRef; strings.Index(r.APIVersion, "/") < 1 && r.Kind != "ReplicationController" {
		errs = append(errs, field.Invalid(at.Child("scaleTargetRef", "apiVersion"), r.APIVersion, "apiVersion must specify API group"))
	}
	for i := range s.Metrics {
		errs = append(errs, validateMetric(&s.Metrics[i], at.Child("metrics").Index(i))...)
	}
	if b := s.Behavior; b != nil {
		errs = append(errs, validateRules(b.ScaleUp, at.Child("behavior", "scaleUp"))...)
		errs = append(errs, validateRules(b.ScaleDown, at.Child("behavior", "scaleDown"))...)
	}
	return errs
}

// MeasuresWithoutPods reports whether an autoscaler has a metric that can be read while its target has no pods.
func MeasuresWithoutPods(s *autoscalingv2.HorizontalPodAutoscalerSpec) bool {
	return slices.ContainsFunc(s.Metrics, func(m autoscalingv2.MetricSpec) bool {
		return m.Type == autoscalingv2.ObjectMetricSourceType || m.Type == autoscalingv2.ExternalMetricSourceType
	})
}

func validateStatus(h, _ *autoscalingv2.HorizontalPodAutoscaler) field.ErrorList {
	var errs field.ErrorList
	for _, n := range []struct {
		name  string
		value int32
	}{{"currentReplicas", h.Status.CurrentReplicas}, {"desiredReplicas", h.Status.DesiredReplicas}} {
		errs = append(errs, api.NotNegative(field.NewPath("status", n.name), int64(n.value))...)
	}
	for i, c := range h.Status.Conditions {
		at := field.NewPath("status", "conditions").Index(i).Child("observedGeneration")
		errs = append(errs, api.NotNegative(at, ptr.Deref(c.ObservedGeneration, 0))...)
	}
	return errs
}

func validateReference(r autoscalingv2.CrossVersionObjectReference, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, p := range []struct{ name, value string }{{"kind", r.Kind}, {"name", r.Name}} {
		errs = append(errs, api.Required(at.Child(p.name), p.value)...)
		errs = append(errs, api.Invalid(at.Child(p.name), p.value, content.IsPathSegmentName(p.value))...)
	}
	if _, err := schema.ParseGroupVersion(r.APIVersion); err != nil {
		errs = append(errs, field.Invalid(at.Child("apiVersion"), r.APIVersion, err.Error()))
	}
	return errs
}

func validateRules(r *autoscalingv2.HPAScalingRules, at *field.Path) field.ErrorList {
	if r == nil {
		return nil
	}
	var errs field.ErrorList
	if w := r.StabilizationWindowSeconds; w != nil && *w < 0 {
		errs = append(errs, field.Invalid(at.Child("stabilizationWindowSeconds"), *w, "must be greater than or equal to zero"))
	} else if w != nil && *w > maxWindow {
		errs = append(errs,
			field.Invalid(at.Child("stabilizationWindowSeconds"), *w, fmt.Sprintf("must be less than or equal to %d", maxWindow)))
	}
	selects := []autoscalingv2.ScalingPolicySelect{autoscalingv2.DisabledPolicySelect, autoscalingv2.MaxChangePolicySelect,
		autoscalingv2.MinChangePolicySelect}
	if p := r.SelectPolicy; p != nil && !slices.Contains(selects, *p) {
		errs = append(errs, field.NotSupported(at.Child("selectPolicy"), *p, selects))
	}
	if t := r.Tolerance; t != nil && t.Sign() < 0 {
		errs = append(errs, field.Invalid(at.Child("tolerance"), t.String(), "must be greater than or equal to 0"))
	}
	at = at.Child("policies")
	if len(r.Policies) == 0 {
		errs = append(errs, field.Required(at, "must specify at least one Policy"))
	}
	types := []autoscalingv2.HPAScalingPolicyType{autoscalingv2.PercentScalingPolicy, autoscalingv2.PodsScalingPolicy}
	for i, p := range r.Policies {
		errs = append(errs, api.OneOf(at.Index(i).Child("type"), p.Type, types...)...)
		if p.Value <= 0 {
			errs = append(errs, field.Invalid(at.Index(i).Child("value"), p.Value, "must be greater than zero"))
		}
		if p.PeriodSeconds <= 0 {
			errs = append(errs, field.Invalid(at.Index(i).Child("periodSeconds"), p.PeriodSeconds, "must be greater than zero"))
		} else if p.PeriodSeconds > maxPeriod {
			errs = append(errs, field.Invalid(at.Index(i).Child("periodSeconds"), p.PeriodSeconds,
				fmt.Sprintf("must be less than or equal to %d", maxPeriod)))
		}
	}
	return errs
}

// validateMetric checks that exactly the source that the type names is set, and
// that it is valid.
func validateMetric(m *autoscalingv2.MetricSpec, at *field.Path) field.ErrorList {
	types := []autoscalingv2.MetricSourceType{
		autoscalingv2.ContainerResourceMetricSourceType, autoscalingv2.ExternalMetricSourceType, autoscalingv2.ObjectMetricSourceType,
		autoscalingv2.PodsMetricSourceType, autoscalingv2.ResourceMetricSourceType,
	}
	var errs field.ErrorList
	if m.Type == "" {
		errs = append(errs, field.Required(at.Child("type"), "must specify a metric source type"))
	} else if !slices.Contains(types, m.Type) {
		errs = append(errs, field.NotSupported(at.Child("type"), m.Type, types))
	}
	c := &metricCheck{}
	sources := 0
	var others field.ErrorList
	for _, s := range []struct {
		name  string
		of    autoscalingv2.MetricSourceType
		set   bool
		check func(at *field.Path)
	}{
		{"containerResource", autoscalingv2.ContainerResourceMetricSourceType, m.ContainerResource != nil, func(at *field.Path) {
			c.required(at.Child("name"), string(m.ContainerResource.Name), "must specify a resource name")
			c.required(at.Child("container"), m.ContainerResource.Container, "must specify a container")
			if name := m.ContainerResource.Name; name != "" {
				c.add(podspec.ValidateContainerResourceName(name, at.Child("name"))...)
			}
			if name := m.ContainerResource.Container; name != "" {
				c.add(api.Invalid(at.Child("container"), name, utilvalidation.IsDNS1123Label(name))...)
			}
			c.use(&m.ContainerResource.Target, at.Child("target"))
		}},
		{"external", autoscalingv2.ExternalMetricSourceType, m.External != nil, func(at *field.Path) {
			c.metric(m.External.Metric, at.Child("metric"))
			c.external(&m.External.Target, at.Child("target"))
		}},
		{"object", autoscalingv2.ObjectMetricSourceType, m.Object != nil, func(at *field.Path) {
			c.add(validateReference(m.Object.DescribedObject, at.Child("describedObject"))...)
			c.metric(m.Object.Metric, at.Child("metric"))
			c.target(&m.Object.Target, at.Child("target"))
			if m.Object.Target.Value == nil && m.Object.Target.AverageValue == nil {
				c.add(field.Required(at.Child("target", "averageValue"), "must set either a target value or averageValue"))
			}
		}},
		{"pods", autoscalingv2.PodsMetricSourceType, m.Pods != nil, func(at *field.Path) {
			c.metric(m.Pods.Metric, at.Child("metric"))
			c.target(&m.Pods.Target, at.Child("target"))
			if q := m.Pods.Target.AverageValue; q == nil || q.Sign() != 1 {
				c.add(field.Required(at.Child("target", "averageValue"), "must specify a positive target averageValue"))
			}
		}},
		{"resource", autoscalingv2.ResourceMetricSourceType, m.Resource != nil, func(at *field.Path) {
			c.required(at.Child("name"), string(m.Resource.Name), "must specify a resource name")
			c.use(&m.Resource.Target, at.Child("target"))
		}},
	} {
		switch own := s.of == m.Type; {
		case own && !s.set:
			c.add(field.Required(at.Child(s.name), "must populate information for the given metric source"))
		case s.set && !own:
			others = append(others, field.Forbidden(at.Child(s.name), "must populate the given metric source only"))
		}
		if s.set {
			sources++
			s.check(at.Child(s.name))
		}
	}
	if sources > 1 { // with one source, the type is wrong
		c.add(others...)
	}
	return append(errs, c.errs...)
}

type metricCheck struct{ errs field.ErrorList }

func (c *metricCheck) add(errs ...*field.Error) { c.errs = append(c.errs, errs...) }

func (c *metricCheck) required(at *field.Path, value, msg string) {
	if value == "" {
		c.add(field.Required(at, msg))
	}
}

func (c *metricCheck) metric(m autoscalingv2.MetricIdentifier, at *field.Path) {
	if m.Name == "" {
		c.add(field.Required(at.Child("name"), "must specify a metric name"))
		return
	}
	for _, msg := range content.IsPathSegmentName(m.Name) {
		c.add(field.Invalid(at.Child("name"), m.Name, msg))
	}
}

func (c *metricCheck) target(t *autoscalingv2.MetricTarget, at *field.Path) {
	switch t.Type {
	case "":
		c.add(field.Required(at.Child("type"), "must specify a metric target type"))
	case autoscalingv2.UtilizationMetricType, autoscalingv2.ValueMetricType, autoscalingv2.AverageValueMetricType:
	default:
		c.add(field.Invalid(at.Child("type"), t.Type, "must be either Utilization, Value, or AverageValue"))
	}
	for _, v := range []struct {
		name string
		of   *resource.Quantity
	}{{"value", t.Value}, {"averageValue", t.AverageValue}} {
		if v.of != nil && v.of.Sign() != 1 {
			c.add(field.Invalid(at.Child(v.name), v.of.String(), "must be positive"))
		}
	}
	if n := t.AverageUtilization; n != nil && *n < 1 {
		c.add(field.Invalid(at.Child("averageUtilization"), *n, "must be greater than 0"))
	}
}

// use checks the target of a resource metric: a percentage of the requests, or a
// quantity.
func (c *metricCheck) use(t *autoscalingv2.MetricTarget, at *field.Path) {
	c.target(t, at)
	if t.AverageUtilization == nil && t.AverageValue == nil {
		c.add(field.Required(at.Child("averageUtilization"), "must set either a target raw value or a target utilization"))
	}
	if t.AverageUtilization != nil && t.AverageValue != nil {
		c.add(field.Forbidden(at.Child("averageValue"), "may not set both a target raw value and a target utilization"))
	}
}

func (c *metricCheck) external(t *autoscalingv2.MetricTarget, at *field.Path) {
	c.target(t, at)
	if t.Value == nil && t.AverageValue == nil {
		c.add(field.Required(at.Child("averageValue"), "must set either a target value for metric or a per-pod target"))
	}
	if t.Value != nil && t.AverageValue != nil {
		c.add(field.Forbidden(at.Child("value"), "may not set both a target value for metric and a per-pod target"))
	}
}
