package hpa

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	custommetrics "k8s.io/metrics/pkg/apis/custom_metrics/v1beta2"
	externalmetrics "k8s.io/metrics/pkg/apis/external_metrics/v1beta1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/store"
)

// Metrics reads from the API servers that serve metrics. aggregation.APIs implements it.
type Metrics interface {
	// Get reads an object as a user. path begins after the version. found is false if there is no server for
	// the group version.
	Get(ctx context.Context, u api.User, gv schema.GroupVersion, path string, query url.Values, into any) (found bool, err error)
}

// self is the identity with which the controller reads metrics.
var self = api.User{Name: Identity.User.Name, Groups: []string{"system:authenticated"}}

// reading is the value of a custom or external metric, in thousandths of its unit. A Pods metric has a value
// for each pod, by name; the other types have a total.
type reading struct {
	pods  map[string]int64
	total int64
	err   error
}

// readings returns one reading for each metric of an autoscaler. The readings of resource metrics are empty.
func (c *controller) readings(ctx context.Context, s *store.Snapshot, h *autoscalingv2.HorizontalPodAutoscaler, t *target) []reading {
	out := make([]reading, len(h.Spec.Metrics))
	if t.selectorErr != nil {
		return out
	}
	if t.spec.Replicas == 0 && !scaledToZero(h) { // a user has switched the target off
		return out
	}
	for i := range out {
		r := &out[i]
		m := &h.Spec.Metrics[i]
		switch m.Type {
		case autoscalingv2.PodsMetricSourceType:
			r.pods, r.err = c.podsMetric(ctx, h.Namespace, &m.Pods.Metric, t)
		case autoscalingv2.ObjectMetricSourceType:
			r.total, r.err = c.objectMetric(ctx, s, h.Namespace, m.Object)
		case autoscalingv2.ExternalMetricSourceType:
			r.total, r.err = c.externalMetric(ctx, h.Namespace, &m.External.Metric)
		}
	}
	return out
}

// podsMetric returns the values of a metric of the target's pods.
func (c *controller) podsMetric(
	ctx context.Context, namespace string, m *autoscalingv2.MetricIdentifier, t *target,
) (map[string]int64, error) {
	list, err := c.customMetrics(ctx, "namespaces/"+namespace+"/pods/*/"+m.Name, m, url.Values{"labelSelector": {t.selector.String()}})
	if err != nil {
		return nil, fmt.Errorf("unable to get metric %s: %w", m.Name, err)
	}
	out := make(map[string]int64, len(list))
	for i := range list {
		out[list[i].DescribedObject.Name] = list[i].Value.MilliValue()
	}
	return out, nil
}

// objectMetric returns the value of a metric of one object.
func (c *controller) objectMetric(
	ctx context.Context, s *store.Snapshot, namespace string, m *autoscalingv2.ObjectMetricSource,
) (int64, error) {
	ref := m.DescribedObject
	path, err := pathOf(s, namespace, ref)
	if err == nil {
		var list []custommetrics.MetricValue
		if list, err = c.customMetrics(ctx, path+"/"+m.Metric.Name, &m.Metric, url.Values{}); err == nil {
			return list[0].Value.MilliValue(), nil
		}
	}
	return 0, fmt.Errorf("unable to get metric %s on %s %s/%s: %w", m.Metric.Name, ref.Kind, namespace, ref.Name, err)
}

// pathOf returns the path of an object's metrics.
func pathOf(s *store.Snapshot, namespace string, ref autoscalingv2.CrossVersionObjectReference) (string, error) {
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return "", err
	}
	if gv.Group == "" && ref.Kind == "Namespace" {
		return "namespaces/" + namespace + "/metrics", nil // ignore ref.Name: users must not read other namespaces' metrics
	}
	for _, k := range s.Codec().Kinds().Stored() {
		if k.Group == gv.Group && k.Kind == ref.Kind {
			return "namespaces/" + namespace + "/" + k.KeyResource() + "/" + ref.Name, nil
		}
	}
	return "", fmt.Errorf("no matches for kind %q in group %q", ref.Kind, gv.Group)
}

// get reads from a metrics API server, with a timeout that leaves time for the other metrics.
func (c *controller) get(ctx context.Context, gv schema.GroupVersion, path string, query url.Values, into any) (found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, interval/5)
	defer cancel()
	return c.metrics.Get(ctx, self, gv, path, query, into)
}

// customMetrics returns the values at a path of the custom metrics API. An empty result
// is an error.
func (c *controller) customMetrics(
	ctx context.Context, path string, m *autoscalingv2.MetricIdentifier, query url.Values,
) ([]custommetrics.MetricValue, error) {
	if err := selectMetric(query, "metricLabelSelector", m.Selector); err != nil {
		return nil, err
	}
	for _, version := range []string{"v1beta2", "v1beta1"} { // the versions differ only in the metric's name, which is known
		var list custommetrics.MetricValueList
		found, err := c.get(ctx, schema.GroupVersion{Group: custommetrics.GroupName, Version: version}, path, query, &list)
		switch {
		case err != nil:
			return nil, fmt.Errorf("unable to fetch metrics from custom metrics API: %w", err)
		case found && len(list.Items) == 0:
			return nil, errors.New("no metrics returned from custom metrics API")
		case found:
			return list.Items, nil
		}
	}
	return nil, noAPI("custom", custommetrics.GroupName)
}

// externalMetric returns the sum of the values of an external metric.
func (c *controller) externalMetric(ctx context.Context, namespace string, m *autoscalingv2.MetricIdentifier) (int64, error) {
	var list externalmetrics.ExternalMetricValueList
	query := url.Values{}
	err := selectMetric(query, "labelSelector", m.Selector)
	if err == nil {
		var found bool
		found, err = c.get(ctx, externalmetrics.SchemeGroupVersion, "namespaces/"+namespace+"/"+m.Name, query, &list)
		switch {
		case err != nil:
			err = fmt.Errorf("unable to fetch metrics from external metrics API: %w", err)
		case !found:
			err = noAPI("external", externalmetrics.GroupName)
		case len(list.Items) == 0:
			err = errors.New("no metrics returned from external metrics API")
		}
	}
	if err != nil {
		return 0, fmt.Errorf("unable to get external metric %s/%s/%+v: %w", namespace, m.Name, m.Selector, err)
	}
	var sum int64
	for i := range list.Items {
		sum += list.Items[i].Value.MilliValue()
	}
	return sum, nil
}

func noAPI(name, group string) error {
	return fmt.Errorf("unable to fetch metrics from %s metrics API: no %[1]s metrics API (%s) registered", name, group)
}

// selectMetric adds the selector of a metric's labels to a query.
func selectMetric(query url.Values, name string, by *metav1.LabelSelector) error {
	if by == nil {
		return nil
	}
	sel, err := labelselector.Convert(by)
	if err != nil {
		return err
	}
	query.Set(name, sel.String())
	return nil
}
