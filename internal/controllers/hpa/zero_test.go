package hpa

import (
	"strings"
	"testing"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
)

// TestZero checks that an autoscaler removes the last replica, and starts only a target that it has stopped itself.
func TestZero(t *testing.T) {
	for _, to := range []string{"{type: Value, value: 10}", "{type: AverageValue, averageValue: 10}"} {
		h := hpaOf(t, "minReplicas: 0, metrics: [{type: External, external: {metric: {name: q}, target: "+to+"}}]")
		decide := func(replicas int32, value string) int32 {
			s := stateOf(h, replicas, strings.Repeat("1 ", int(replicas)))
			c := &controller{metrics: installed{
				"external.metrics.k8s.io/v1beta1/namespaces/default/q": `{"items": [{"value": "` + value + `"}]}`}}
			s.readings = c.readings(t.Context(), nil, h, &target{spec: autoscalingv1.ScaleSpec{Replicas: replicas}})
			d := plan(s)
			if d.replicas != replicas {
				d.rescaled(h, epoch, nil)
			}
			h.Status = d.status
			return d.replicas
		}
		for i, step := range []struct {
			replicas int32
			value    string
			want     int32
		}{{0, "20", 0}, {1, "0", 0}, {0, "0", 0}, {0, "10", 1}, {0, "20", 0}, {2, "0", 0}, {0, "25", 3}} {
			if got := decide(step.replicas, step.value); got != step.want {
				t.Errorf("%s, step %d: %d replicas with the value %s become %d, want %d",
					to, i, step.replicas, step.value, got, step.want)
			}
		}
	}
}
