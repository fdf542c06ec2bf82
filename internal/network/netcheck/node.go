//go:build linux

package netcheck

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
)

// podNetwork attaches the probe pods.
type podNetwork interface {
	Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error)
	Detach(ctx context.Context, id string) error
}

// Node is a node's part in a check.
type Node struct {
	Name      string
	Addresses []netip.Addr
	Network   podNetwork
	// Domain and DNS are the cluster's domain and DNS servers; Upstreams resolve all other names.
	Domain         string
	DNS, Upstreams []netip.AddrPort
}

// Serve attaches a probe pod, passes it to ready, and detaches it when ctx ends.
func (n Node) Serve(ctx context.Context, ready func(Target) error) error {
	return n.withPod(ctx, func(pod origin) error {
		t := Target{Node: n.Name, Addresses: n.Addresses}
		for _, a := range pod.addresses {
			// The kernel completes the handshakes, so nothing has to accept the connections.
			var l *net.TCPListener
			if err := netns.Do(pod.netNS, func() (err error) {
				l, err = net.ListenTCP("tcp", &net.TCPAddr{IP: a.AsSlice()})
				return err
			}); err != nil {
				return err
			}
			defer l.Close()
			t.Pod = append(t.Pod, netip.AddrPortFrom(a, l.Addr().(*net.TCPAddr).AddrPort().Port()))
		}
		if err := ready(t); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
}

// Run probes all hops of the plan at the same time. The results are ordered from near to far.
func (n Node) Run(ctx context.Context, plan Plan) (results []Result, err error) {
	if len(plan.Targets) > MaxTargets || plan.Timeout <= 0 || plan.Timeout > MaxTimeout {
		return nil, apierr.BadRequest("a check has at most %d targets, and a timeout of up to %v", MaxTargets, MaxTimeout)
	}
	err = n.withPod(ctx, func(pod origin) error {
		pod.timeout = plan.Timeout
		w := walk{Node: n, plan: plan, pod: pod, host: origin{addresses: n.Addresses, timeout: plan.Timeout}}
		results = w.run(ctx)
		return ctx.Err()
	})
	return results, err
}

// withPod calls f with a new probe pod. If noded is killed meanwhile, the next noded removes the pod as an orphan.
func (n Node) withPod(ctx context.Context, f func(origin) error) (err error) {
	id := "netcheck-" + rand.Text()
	defer func() { err = errors.Join(err, n.Network.Detach(context.WithoutCancel(ctx), id)) }()
	pod, err := n.Network.Attach(ctx, network.PodConfig{ID: id})
	if err != nil {
		return fmt.Errorf("create probe pod: %w", err)
	}
	return f(origin{netNS: pod.NetNS, addresses: pod.Addresses})
}
