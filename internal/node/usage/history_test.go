package usage

import (
	"fmt"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestHistory(t *testing.T) {
	var m Meter
	web := subject{"Deployment", "shop", "web"}
	for minute := range 2 * historyLength {
		samples := map[subject]sample{{}: {1, float64(minute + 1)}, {"Job", "shop", fmt.Sprint(minute)}: {1, 1}, web: {0.5, 1 << 30}}
		if minute == 2*historyLength-2 {
			delete(samples, web)
		}
		m.history.add(samples, []*wherryv1.ClaimUsage{{Name: "full", Percent: 90}, {Name: "roomy", Percent: 89}})
	}
	node := m.History(nil).GetHistories()[0].GetMemoryBytes()
	if len(node) != historyLength || node[0] != 1440 || node[historyLength-1] != 2880 || len(m.history.rings) != maxWorkloads+1 {
		t.Errorf("%d rings; the node has %v", len(m.history.rings), node)
	}
	request := &wherryv1.GetUsageRequest{Subject: &wherryv1.Subject{Kind: web.kind, Namespace: web.namespace, Name: web.name}}
	if cores := m.History(request).GetHistories()[0].GetCores(); !slices.Equal(cores[historyLength-3:], []float32{0.5, -1, 0.5}) {
		t.Error(cores)
	}
	if full := m.FullClaims(); len(full) != 1 || full[0].GetName() != "full" {
		t.Error(full)
	}
}
