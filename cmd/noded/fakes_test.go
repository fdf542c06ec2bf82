package main

import (
	"context"
	"net/netip"
	"sync"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

type fakeNetwork struct {
	mu      sync.Mutex
	applied int
	cfg     network.Config
	pods    map[string]network.Pod
}

func (f *fakeNetwork) Apply(_ context.Context, cfg network.Config) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied++
	f.cfg = cfg
	return cfg.Validate()
}

func (f *fakeNetwork) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

func (f *fakeNetwork) Attach(_ context.Context, cfg network.PodConfig) (network.Pod, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.applied == 0 || len(f.cfg.PodCIDRs) == 0 {
		return network.Pod{}, apierr.Unavailable("not configured yet")
	}
	if f.pods == nil {
		f.pods = map[string]network.Pod{}
	}
	if p, ok := f.pods[cfg.ID]; ok {
		return p, nil
	}
	address := f.cfg.PodCIDRs[0].Addr().As4()
	address[3] = byte(len(f.pods) + 2)
	// The pods here use the test's network namespace, so that streams can reach them on loopback.
	f.pods[cfg.ID] = network.Pod{ID: cfg.ID, NetNS: "/proc/self/ns/net", Addresses: []netip.Addr{netip.AddrFrom4(address)}}
	return f.pods[cfg.ID], nil
}

func (f *fakeNetwork) Detach(_ context.Context, id string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.pods, id)
	return nil
}

func (f *fakeNetwork) List(context.Context) ([]network.Pod, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []network.Pod
	for _, p := range f.pods {
		out = append(out, p)
	}
	return out, nil
}

type fakeProxy struct {
	mu       sync.Mutex
	cfg      svcproxy.Config
	problems []svcproxy.Problem
	removed  bool
	err      error // of Apply
}

func (f *fakeProxy) Apply(_ context.Context, cfg svcproxy.Config) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg = cfg
	return f.err
}

func (f *fakeProxy) Remove(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg, f.removed = svcproxy.Config{}, true
	return nil
}

func (f *fakeProxy) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

func (f *fakeProxy) ForgetPods([]netip.Addr) error { return nil }

func (f *fakeProxy) ForgetClients(context.Context, []netip.Addr) error { return nil }

func (f *fakeProxy) Routes(context.Context) ([]svcproxy.Route, error) { return nil, nil }

func (f *fakeProxy) Addresses() []svcproxy.Address    { return nil }
func (f *fakeProxy) PortsInUse() []svcproxy.PortInUse { return nil }

func (f *fakeProxy) Problems() []svcproxy.Problem {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.problems
}

// fakeAnnouncer holds no address.
type fakeAnnouncer struct{}

func (fakeAnnouncer) Apply(context.Context, announce.Config) error { return nil }
func (fakeAnnouncer) Run(ctx context.Context)                      { <-ctx.Done() }

// fakePolicies enforces nothing.
type fakePolicies struct{}

func (fakePolicies) Apply(context.Context, netpolicy.Config) error { return nil }
func (fakePolicies) Closed() map[netpolicy.Object]string           { return nil }
func (fakePolicies) Watch(ctx context.Context, _ func()) error     { <-ctx.Done(); return nil }

func (fakePolicies) Intact(context.Context, []netpolicy.Balancer) (bool, error) { return true, nil }
