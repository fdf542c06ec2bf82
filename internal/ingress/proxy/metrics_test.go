package proxy

import (
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestFormerBackendsHaveNoMetrics(t *testing.T) {
	key := routing.HostKey(1, "", "a.test")
	config := func(backends ...string) routing.Config {
		h := &routing.Host{}
		for _, name := range backends { // the routes have the same labels
			shares := []routing.WeightedBackend{{Target: routing.Target{Backend: name}, Weight: 1}}
			h.Routes = append(h.Routes, &routing.Route{Path: "/", Backends: shares})
		}
		return routing.Config{
			Ports: map[uint16]*routing.Port{1: {Listeners: []*routing.Listener{{Protocol: routing.ListenerHTTP}}}},
			Hosts: map[string]*routing.Host{key: h},
		}
	}
	old := newTable(config("retained", "removed"), &table{})
	m := old.hosts[key].routes[0].metrics
	for _, name := range []string{"retained", "removed"} {
		m.observeStream(&stream{backend: name, connected: true})
	}
	m = newTable(config("retained", "added"), old).hosts[key].routes[0].metrics
	for _, name := range []string{"retained", "removed", "added"} {
		m.observeStream(&stream{backend: name, connected: true})
	}
	got := map[string]uint64{}
	for _, v := range m.snapshot() {
		got[v.label] = v.forwarded
	}
	if want := (map[string]uint64{"retained": 2, "added": 1, "": 1}); !maps.Equal(got, want) {
		t.Errorf("the streams by backend are %v, want %v", got, want)
	}
}

func TestLongPathsShareAShortLabel(t *testing.T) {
	prefix := "/" + strings.Repeat("x", maxPathLabel-1)
	h := &routing.Host{Routes: []*routing.Route{{Path: prefix + "a"}, {Path: prefix + "b"}}}
	current := newTable(routing.Config{Hosts: map[string]*routing.Host{"a.test": h}}, &table{})
	if len(current.metrics) != 1 || current.metrics[routeLabels{host: "a.test", path: prefix}] == nil {
		t.Errorf("got the series %v, want one with a path of %d bytes", current.metrics, maxPathLabel)
	}
}

func TestSeriesOfANamespaceAreLimited(t *testing.T) {
	const backends = 16
	h := &routing.Host{}
	for namespace, routes := range map[string]int{"full": maxSeries / backends, "excess": maxSeries/backends + 1} {
		for i := range routes {
			r := &routing.Route{Source: routing.Source{Namespace: namespace, Name: "app"}, Path: fmt.Sprint("/", i)}
			for j := range backends {
				r.Backends = append(r.Backends, routing.WeightedBackend{Target: routing.Target{Backend: fmt.Sprint(j)}, Weight: 1})
			}
			h.Routes = append(h.Routes, r)
		}
	}
	current := newTable(routing.Config{
		Ports: map[uint16]*routing.Port{1: {Listeners: []*routing.Listener{{Protocol: routing.ListenerHTTP}}}},
		Hosts: map[string]*routing.Host{routing.HostKey(1, "", "a.test"): h},
	}, &table{})
	for _, m := range current.metrics {
		for _, name := range m.backends {
			m.observeStream(&stream{backend: name, sent: 1})
		}
	}
	registry := prometheus.NewRegistry()
	New(Config{Log: slog.Default(), Registry: registry}).table.Store(current)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series := map[string]int{}
	sent := map[string]float64{}
	for _, family := range families {
		if family.GetName() != "wherry_gateway_response_bytes_total" {
			continue
		}
		for _, m := range family.GetMetric() {
			for _, label := range m.GetLabel() {
				if label.GetName() == "namespace" {
					series[label.GetValue()]++
					sent[label.GetValue()] += m.GetCounter().GetValue()
				}
			}
		}
	}
	if want := (map[string]int{"full": maxSeries, "excess": 1}); !maps.Equal(series, want) {
		t.Errorf("the series by namespace are %v, want %v", series, want)
	}
	if want := (map[string]float64{"full": maxSeries, "excess": maxSeries + backends}); !maps.Equal(sent, want) {
		t.Errorf("the bytes by namespace are %v, want %v", sent, want)
	}
}
