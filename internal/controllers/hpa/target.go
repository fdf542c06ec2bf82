package hpa

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/store"
)

// target is the object that an autoscaler scales.
type target struct {
	object api.Object
	spec   autoscalingv1.ScaleSpec
	// pods is the number of pods that the target reports.
	pods int32
	// selector selects the target's pods. If the target has no valid selector, selectorErr is the error.
	selector    labels.Selector
	selectorErr error
}

// targetOf returns the target of an autoscaler.
func targetOf(ctx context.Context, s *store.Snapshot, h *autoscalingv2.HorizontalPodAutoscaler) (*target, error) {
	ref := h.Spec.ScaleTargetRef
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return nil, err
	}
	for _, k := range s.Codec().Kinds().Stored() {
		if k.Group != gv.Group || k.Kind != ref.Kind {
			continue
		}
		versions := s.Codec().Kinds().Versions(k)
		i := slices.IndexFunc(versions, func(v *api.Kind) bool { return v.Scale != nil && !v.Unserved })
		if i < 0 || !k.Namespaced {
			return nil, fmt.Errorf("%s cannot be scaled", k.KeyResource())
		}
		obj, err := store.Get[api.Object](s, k.Key(h.Namespace, ref.Name))
		if err == nil {
			k = versions[i] // whichever version the reference names, as in Kubernetes
			obj, err = k.FromStored(ctx, obj)
		}
		if err != nil {
			return nil, err
		}
		t := &target{object: obj}
		var status autoscalingv1.ScaleStatus
		t.spec, status = k.Scale.Get(obj)
		t.pods = status.Replicas
		if status.Selector == "" {
			t.selectorErr = errNoSelector
		} else if t.selector, err = labelselector.Parse(status.Selector); err != nil {
			t.selectorErr = fmt.Errorf("couldn't convert selector into a corresponding internal selector object: %w", err)
		}
		return t, nil
	}
	return nil, fmt.Errorf("no matches for kind %q in group %q", ref.Kind, gv.Group)
}

// podsOf returns the pods of a target, and the other autoscalers whose targets select some of them.
func podsOf(
	ctx context.Context, s *store.Snapshot, h *autoscalingv2.HorizontalPodAutoscaler, t *target,
) (pods []*corev1.Pod, others []string, err error) {
	if t.selectorErr != nil {
		return nil, nil, nil
	}
	for r := range s.Scan("pods", h.Namespace, api.Key{}) {
		if !t.selector.Matches(labels.Set(r.Index.Labels)) {
			continue
		}
		p, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			return nil, nil, err
		}
		pods = append(pods, p)
	}
	all, err := store.List[*autoscalingv2.HorizontalPodAutoscaler](s, resource, h.Namespace)
	if err != nil {
		return nil, nil, err
	}
	// Reading a target parses its selector, which is too slow to repeat for each of its autoscalers.
	overlaps := map[targetName]bool{}
	for _, other := range all {
		if other.UID == h.UID {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, nil, err
		}
		name := targetNameOf(other)
		if _, known := overlaps[name]; !known {
			overlaps[name] = scalesAny(ctx, s, other, pods)
		}
		if overlaps[name] {
			others = append(others, other.Namespace+"/"+other.Name)
		}
	}
	return pods, others, nil
}

// targetName identifies a target in a namespace, whichever version a reference names.
type targetName struct {
	kind schema.GroupKind
	name string
}

func targetNameOf(h *autoscalingv2.HorizontalPodAutoscaler) targetName {
	ref := h.Spec.ScaleTargetRef
	return targetName{schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind(), ref.Name}
}

// scalesAny reports whether the target of an autoscaler selects one of the pods.
func scalesAny(ctx context.Context, s *store.Snapshot, h *autoscalingv2.HorizontalPodAutoscaler, pods []*corev1.Pod) bool {
	t, err := targetOf(ctx, s, h)
	if err != nil || t.selectorErr != nil {
		return false
	}
	return slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return t.selector.Matches(labels.Set(p.Labels)) })
}

// usage returns the measured resource usage of the target's pods by name. An installed resource metrics
// server takes precedence over the built-in metrics.
func (c *controller) usage(
	ctx context.Context, h *autoscalingv2.HorizontalPodAutoscaler, t *target,
) (map[string]*metricsv1beta1.PodMetrics, error) {
	if t.selectorErr != nil || t.spec.Replicas == 0 {
		return map[string]*metricsv1beta1.PodMetrics{}, nil //nolint:nilerr // a condition reports it
	}
	var list metricsv1beta1.PodMetricsList
	gv := metricsv1beta1.SchemeGroupVersion
	found, err := c.get(ctx, gv, "namespaces/"+h.Namespace+"/pods", url.Values{"labelSelector": {t.selector.String()}}, &list)
	if err == nil && !found {
		var own []api.Object
		own, err = c.api.List(ctx, api.Target{Group: gv.Group, Version: gv.Version, Resource: "pods", Namespace: h.Namespace},
			api.Selection{Labels: t.selector})
		for _, obj := range own {
			list.Items = append(list.Items, *obj.(*metricsv1beta1.PodMetrics))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("unable to fetch metrics from resource metrics API: %w", err)
	}
	if len(list.Items) == 0 {
		return nil, errors.New("no metrics returned from resource metrics API")
	}
	out := make(map[string]*metricsv1beta1.PodMetrics, len(list.Items))
	for i := range list.Items {
		out[list.Items[i].Name] = &list.Items[i]
	}
	return out, nil
}
