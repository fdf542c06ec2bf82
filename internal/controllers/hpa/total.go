package hpa

import (
	"fmt"
	"math"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// replicasForTotal returns the number of replicas for a metric that has one value for all pods, and its current
// value. A Value target is compared with the total, an AverageValue target with the total per pod. If both are
// set, the target's type decides.
func (p *planner) replicasForTotal(total int64, t *autoscalingv2.MetricTarget) (int32, autoscalingv2.MetricValueStatus, error) {
	var now autoscalingv2.MetricValueStatus
	comparesTotal := t.Value != nil && t.Type == autoscalingv2.ValueMetricType
	if t.AverageValue != nil && !comparesTotal {
		wanted := float64(t.AverageValue.MilliValue())
		pods := float64(max(p.target.pods, 1))
		now.AverageValue = milli(math.Ceil(float64(total) / pods))
		if p.current > 0 && p.target.pods > 0 && p.tolerated(float64(total)/(wanted*pods)) {
			return p.target.pods, now, nil
		}
		return replicas(float64(total) / wanted), now, nil
	}
	now.Value = milli(float64(total))
	ratio := float64(total) / float64(t.Value.MilliValue()) // validation ensures that one target is set
	if p.current == 0 {
		return replicas(ratio), now, nil
	}
	if p.tolerated(ratio) {
		return p.current, now, nil
	}
	if len(p.pods) == 0 {
		return 0, now, fmt.Errorf("unable to calculate ready pods: %w", errNoPods)
	}
	ready := 0
	for _, pod := range p.pods {
		if pod.Status.Phase == corev1.PodRunning && podstate.Ready(pod) {
			ready++
		}
	}
	return replicas(ratio * float64(ready)), now, nil
}

func milli(value float64) *apiresource.Quantity {
	return apiresource.NewMilliQuantity(int64(value), apiresource.DecimalSI)
}

// replicas rounds a number of replicas up.
func replicas(n float64) int32 { return int32(min(max(math.Ceil(n), 0), math.MaxInt32)) }
