package certs

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// beginAll begins orders until none is due, and returns how many each namespace has running.
func beginAll(t *testing.T, r *replica, cfg routing.Config, l *ledger) map[string]int {
	w := wantedBy(cfg)
	for range 1000 {
		due, _ := r.acme.due(t.Context(), w, *l, time.Now())
		if len(due) == 0 {
			break
		}
		l.begin(due[0], w, time.Now())
	}
	running := map[string]int{}
	for _, p := range l.Running {
		running[p.Namespace]++
	}
	return running
}

func askForTen(cfg routing.Config, namespace string) {
	for i := range 10 {
		name := fmt.Sprintf("%d.%s.example", i, namespace)
		cfg.Hosts[name] = &routing.Host{Managed: name, CertificateSource: source(namespace)}
	}
}

func TestNamespacesShareTheRunningOrders(t *testing.T) {
	api, cfg := newAPI(), managed(noServer)
	r := newReplica(t, api, t.TempDir(), cfg)
	l := decodeLedger(api.get(ledgerSecret))
	want := map[string]int{}
	for i, share := range []int{4, 4, 1, 1, 1, 1, 1, 1, 1, 1, 0} { // no order ever ends
		namespace := fmt.Sprint("n", i)
		askForTen(cfg, namespace)
		if share > 0 {
			want[namespace] = share
		}
		if got := beginAll(t, r, cfg, &l); !maps.Equal(got, want) {
			t.Fatalf("running orders: %v, want %v", got, want)
		}
	}
	l.end("0.n0.example", wantedBy(cfg), false)
	if got := beginAll(t, r, cfg, &l); got["n10"] != 1 {
		t.Errorf("running orders: %v; the free place must go to the namespace that has none", got)
	}
	if api.event("Warning") == nil {
		t.Errorf("waiting for a place is reported as a problem: %q", api.events)
	}
}

func TestRunningOrdersCountAgainstTheWeeklyLimit(t *testing.T) {
	options := noServer
	options.WeeklyLimit = 2
	api, cfg := newAPI(), managed(options)
	askForTen(cfg, "apps")
	r := newReplica(t, api, t.TempDir(), cfg)
	r.retry = time.Hour
	l := decodeLedger(api.get(ledgerSecret))
	for _, step := range []struct {
		ends     string
		succeeds bool
		running  int
	}{{"", false, 2}, {"0", false, 2}, {"1", true, 1}, {"2", true, 0}} {
		l.end(step.ends+".apps.example", r.wanted, step.succeeds)
		if got := beginAll(t, r, cfg, &l)["apps"]; got != step.running {
			t.Fatalf("after the end of order %q, %d are running, want %d", step.ends, got, step.running)
		}
		if reported := api.event("ingress-acme-weekly-limit") == nil; reported != (step.running == 0) {
			t.Errorf("after the end of order %q, the Events are %q", step.ends, api.events)
		}
	}
}

func TestCertificateOfADeadReplicaCountsAgainstTheWeeklyLimit(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		options := noServer
		options.WeeklyLimit = 5
		api := newAPI()
		begun := placed{Namespace: "apps", IsNew: true, At: time.Now()}
		api.putLedger(ledger{Holder: "dead", Running: map[string]placed{"stored.example": begun, "lost.example": begun}})
		newReplica(t, api, t.TempDir(), managed(options, "stored.example", "lost.example")).run(t)
		sleep(10 * time.Second)
		api.put(stored("stored.example", options.Server, 90*day))
		sleep(2 * time.Minute)
		if l := decodeLedger(api.get(ledgerSecret)); len(l.Issued["apps"]) != 1 || len(l.Running) > 0 || l.Holder != "" {
			t.Errorf("the ledger is %+v, want one issued certificate and a free lock", l)
		}
	})
}
