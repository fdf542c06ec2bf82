package autoscaling

import (
	"testing"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
)

func TestCostlyAnnotationIsNotConverted(t *testing.T) {
	h := &autoscalingv1.HorizontalPodAutoscaler{}
	h.Annotations = map[string]string{metricsAnnotation: `[{"type":"Pods","pods":{"targetAverageValue":"1e-99999"}}]`}
	if got := toV2(h).Spec.Metrics; len(got) > 0 {
		t.Errorf("annotations %v: got metrics %v, want none", h.Annotations, got)
	}
}
