package netsync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// twoTables records the frontends in the service rules and in the source ranges, and compares them after each commit.
type twoTables struct {
	Proxy
	Link
	t *testing.T

	mu                 sync.Mutex
	err                error // of the source ranges
	served, restricted []string
}

func (k *twoTables) Problems() []svcproxy.Problem     { return nil }
func (k *twoTables) Addresses() []svcproxy.Address    { return nil }
func (k *twoTables) PortsInUse() []svcproxy.PortInUse { return nil }
func (k *twoTables) ReportRules(uint64)               {}

func (k *twoTables) Apply(_ context.Context, cfg svcproxy.Config) error {
	time.Sleep(time.Second)
	var list []string
	for s := range cfg.Services.All() {
		for _, a := range s.BalancerIPs {
			list = append(list, fmt.Sprint(a, ":", s.Ports[0].Port))
		}
	}
	k.commit(&k.served, list)
	return nil
}

func (k *twoTables) commit(table *[]string, list []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	*table = list
	for _, frontend := range k.served {
		if !slices.Contains(k.restricted, frontend) {
			k.t.Errorf("%s is open to all", frontend)
		}
	}
}

type sourceTable struct {
	Policies
	k *twoTables
}

func (sourceTable) Closed() map[netpolicy.Object]string { return nil }

func (p sourceTable) Intact(context.Context, []netpolicy.Balancer) (bool, error) {
	p.k.mu.Lock()
	defer p.k.mu.Unlock()
	return len(p.k.restricted) > 0, nil
}

func (p sourceTable) Apply(_ context.Context, cfg netpolicy.Config) error {
	var list []string
	for _, b := range cfg.Balancers {
		for _, f := range b.Frontends() {
			list = append(list, fmt.Sprint(f.Address, ":", f.Port))
		}
	}
	p.k.mu.Lock()
	err := p.k.err
	p.k.mu.Unlock()
	if err == nil {
		p.k.commit(&p.k.restricted, list)
	}
	return err
}

// TestBalancerIsNeverOpen creates, changes and deletes a Service with source ranges, and flushes both tables. The loop of the
// policies is either faster than the loop of the service rules, or does not get its turn.
func TestBalancerIsNeverOpen(t *testing.T) {
	noMemory := errors.New("no memory")
	for _, policyLoop := range []bool{true, false} {
		faketime.Test(t, func(t *testing.T) {
			k := &twoTables{t: t}
			s := New(Config{Proxy: k, Link: k, Policies: sourceTable{k: k}, Announce: noAnnouncer{}, Log: slog.New(slog.DiscardHandler)})
			s.SetCluster(nodelink.Cluster{})
			ctx, cancel := context.WithCancel(t.Context())
			var loops sync.WaitGroup
			defer loops.Wait()
			defer cancel()
			loops.Go(func() { s.syncProxy(ctx) })
			if policyLoop {
				loops.Go(func() { s.syncPolicies(ctx) })
			}
			for i, step := range []struct {
				host, port int // 0 deletes the Service
				flush      bool
				err        error
				want       string
			}{
				{host: 1, port: 80, want: "[10.0.0.1:80]"},
				{host: 2, port: 81, want: "[10.0.0.2:81]"},
				{want: "[]"},
				{host: 1, port: 80, err: noMemory, want: "[]"},
				{host: 1, port: 80, want: "[10.0.0.1:80]"},
				{host: 1, port: 80, err: noMemory, want: "[10.0.0.1:80]"},
				{host: 1, port: 80, flush: true, want: "[10.0.0.1:80]"},
				{host: 1, port: 80, flush: true, err: noMemory, want: "[]"},
				{host: 1, port: 80, want: "[10.0.0.1:80]"},
			} {
				k.mu.Lock()
				k.err = step.err
				if step.flush {
					k.served = nil
					k.restricted = nil
				}
				k.mu.Unlock()
				u := nodelink.Update{Revision: uint64(i + 1), Full: true}
				if step.host > 0 {
					u.Put = []api.Object{object[corev1.Service](t, `{metadata: {namespace: demo, name: web}, spec: {type: LoadBalancer,
						loadBalancerClass: a.io/b, clusterIP: 10.96.0.5, loadBalancerSourceRanges: [10.1.0.0/16], ports: [{port: %d}]},
						status: {loadBalancer: {ingress: [{ip: 10.0.0.%d}]}}}`, step.port, step.host)}
				}
				s.Apply(u, unchanged)
				time.Sleep(8 * time.Second) // no step begins during a periodic repair
				k.mu.Lock()
				if fmt.Sprint(k.served) != step.want || policyLoop && fmt.Sprint(k.restricted) != step.want {
					t.Errorf("step %d %+v, policy loop %v: %s are served and %s are restricted",
						i, step, policyLoop, k.served, k.restricted)
				}
				k.mu.Unlock()
			}
		})
	}
}

// The former port at the new address may belong to another Service.
func TestChangedBalancerKeepsOnlyItsOwnFrontends(t *testing.T) {
	at := func(address string, port uint16) []netpolicy.Balancer {
		return []netpolicy.Balancer{{
			Name: "a/web", Addresses: []netip.Addr{netip.MustParseAddr(address)}, Ports: []netpolicy.Port{{Protocol: 6, First: port}},
		}}
	}
	served := balancersOf(at("fd00::1", 443))
	for range 2 {
		served.add(at("10.0.0.1", 81))
		if got, want := fmt.Sprint(served["a/web"].Frontends()), "[{fd00::1 6 443} {10.0.0.1 6 81}]"; got != want {
			t.Errorf("got the frontends %s, want %s", got, want)
		}
	}
}
