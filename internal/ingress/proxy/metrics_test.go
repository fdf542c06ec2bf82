package proxy

import (
	"maps"
	"testing"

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
