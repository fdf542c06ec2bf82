package endpoints

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
)

func TestBalance(t *testing.T) {
	for _, c := range []struct {
		zones string // one letter for each endpoint; in upper case if it is not ready, and ? without a zone
		cpu   map[string]int64
		want  string
	}{
		{"abc", map[string]int64{"a": 2000, "b": 2000, "c": 2000}, "abc"},
		{"aab", map[string]int64{"a": 4000, "b": 2000}, "aab"},
		{"aaab", map[string]int64{"a": 2000, "b": 2000}, "aabb"},
		{"aaaa", map[string]int64{"a": 1000, "b": 3000}, "abbb"},
		{"aaabbbb", map[string]int64{"a": 2000, "b": 2000}, "aaabbbb"},
		{"aAc", map[string]int64{"a": 2000, "b": 2000}, "a-b"},
		{"aab", map[string]int64{"a": 2000, "b": 2000}, "---"}, // the endpoint of b would have 150 %
		{"a", map[string]int64{"a": 2000, "b": 2000}, "-"},
		{"a?", map[string]int64{"a": 2000, "b": 2000}, "--"},
		{"aa", map[string]int64{"a": 2000}, "--"},
		{"A", map[string]int64{"a": 2000, "b": 2000}, "-"},
	} {
		var endpoints []discoveryv1.Endpoint
		for _, zone := range c.zones {
			e := discoveryv1.Endpoint{Hints: hints("", "", "former")}
			e.Conditions.Ready = new(zone != 'A')
			if zone != '?' {
				e.Zone = new(string(zone))
			}
			endpoints = append(endpoints, e)
		}
		balance(endpoints, c.cpu)
		got := ""
		for _, e := range endpoints {
			if e.Hints == nil {
				got += "-"
			} else {
				got += e.Hints.ForZones[0].Name
			}
		}
		if got != c.want {
			t.Errorf("%s with %v: %s, want %s", c.zones, c.cpu, got, c.want)
		}
	}
}

func TestDistrustedNodeHasNoCapacity(t *testing.T) {
	for effect, want := range map[corev1.TaintEffect]int64{corev1.TaintEffectNoSchedule: 8000, corev1.TaintEffectNoExecute: 0} {
		n := &corev1.Node{}
		n.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: effect}}
		n.Status.Allocatable = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("8")}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		if got := capacityOfNode(n).cpu; got != want {
			t.Errorf("with a %s taint, the node counts for %d millicores, want %d", effect, got, want)
		}
	}
}
