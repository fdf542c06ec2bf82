package netsync

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// troubled has policies that fail with err, or close demo/refused. It records Events.
type troubled struct {
	Policies
	mu     sync.Mutex
	err    error
	events []string
}

func (p *troubled) Apply(context.Context, netpolicy.Config) error { return p.err }

func (p *troubled) Closed() map[netpolicy.Object]string {
	return map[netpolicy.Object]string{{Name: "demo/refused"}: "refused"}
}

func (p *troubled) Event(o api.Object, _, reason, _ string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.events = append(p.events, o.GetObjectKind().GroupVersionKind().Group+" "+o.GetName()+" "+reason)
}

func denyAll(name string) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name},
		Spec: networkingv1.NetworkPolicySpec{PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}}}
}

// TestEventsNamePolicies checks that an Event names each policy that is not applied, for as long as that lasts.
func TestEventsNamePolicies(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := &troubled{}
		s := New(Config{Policies: p, Events: p, Log: slog.New(slog.DiscardHandler),
			Object: func(k api.Key) api.Object { return denyAll(k.Name) }})
		large := denyAll("large")
		large.Annotations = map[string]string{assignment.RulesOmitted: "too large"}
		s.Apply(nodelink.Update{Revision: 1, Put: []api.Object{large, denyAll("refused"), denyAll("good")}}, unchanged)
		go s.syncPolicies(t.Context())
		time.Sleep(remindEvery + time.Minute)
		p.mu.Lock()
		defer p.mu.Unlock()
		a, b := "networking.k8s.io large NetworkPolicyNotApplied", "networking.k8s.io refused NetworkPolicyNotApplied"
		slices.Sort(p.events)
		if !slices.Equal(p.events, []string{a, a, b, b}) {
			t.Errorf("Events: %q", p.events)
		}
	})
}

func TestATenantsObjectIsNoFaultOfTheNode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		log, list := faults.Collect(slog.New(slog.DiscardHandler))
		s := New(Config{Events: &troubled{}, Log: log, Object: func(k api.Key) api.Object { return denyAll(k.Name) }})
		for range 10 { // the tenant deletes the object and creates it anew
			time.Sleep(20 * time.Second)
			s.report(nil, []problem{{"networkpolicies.networking.k8s.io", "demo/large", "NetworkPolicyNotApplied", "too large"}})
		}
		if got := list.All(); len(got) > 0 {
			t.Errorf("the node has the faults %#v, want none", got)
		}
	})
}

type anyNetwork struct{ Network }

func (anyNetwork) Apply(context.Context, network.Config) error { return nil }

// TestEventNamesNodeWithTakenRange checks that an Event names a node whose pod range is left out of the pod network.
func TestEventNamesNodeWithTakenRange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		objects := assignment.Objects{}
		for i, r := range []int{1, 2, 2} {
			n := object[corev1.Node](t, `{metadata: {name: n%d}, spec: {podCIDR: 10.244.%d.0/24},
				status: {addresses: [{type: InternalIP, address: 10.0.0.%[1]d}]}}`, i+1, r)
			objects[assignment.KeyOf(n)] = n
		}
		p := &troubled{}
		s := New(Config{Node: "n1", Network: anyNetwork{}, Events: p, Ready: func() {}, Log: slog.New(slog.DiscardHandler),
			Object: func(k api.Key) api.Object { return objects[k] }})
		s.Apply(nodelink.Update{Revision: 1, Put: slices.Collect(maps.Values(objects))}, unchanged)
		go s.syncNetwork(t.Context())
		synctest.Wait()
		if !slices.Equal(p.events, []string{" n3 PodRangeNotRouted"}) {
			t.Errorf("Events: %q", p.events)
		}
	})
}

// TestFailingPolicies checks that only selected pods wait for policies that fail, and that heartbeats report the failure.
func TestFailingPolicies(t *testing.T) {
	p := &troubled{}
	s := New(Config{Network: oneAddress{}, Policies: p})
	is := func(revision uint64, problem string) {
		t.Helper()
		if r, p := s.Applied(); r != revision || p != problem {
			t.Errorf("applied %d, %q; want %d, %q", r, p, revision, problem)
		}
	}
	attach := func(id string) error {
		_, err := s.Attach(t.Context(), network.PodConfig{ID: id})
		return err
	}
	s.Apply(nodelink.Update{Revision: 1}, unchanged)
	is(1, "")
	s.Apply(nodelink.Update{Revision: 2, Put: []api.Object{
		denyAll("p"), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "selected", UID: "selected"}},
		&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "other", Name: "free", UID: "free"}},
	}}, unchanged)
	is(0, "")
	p.err = errors.New("no memory")
	if free, selected := attach("free"), attach("selected"); free != nil || selected == nil {
		t.Errorf("a pod without policies: %v; a selected pod: %v", free, selected)
	}
	is(0, "no memory")
	p.err = nil
	if attach("selected") != nil {
		t.Error("the selected pod is not attached")
	}
	is(2, "")
}
