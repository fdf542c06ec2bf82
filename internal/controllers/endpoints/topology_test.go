package endpoints

import (
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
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
