package netsync

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/netview"
)

// syncProxy applies the service rules, and then reports the revision from which they were rendered.
func (s *Syncer) syncProxy(ctx context.Context) {
	var before reported
	var inUse []svcproxy.PortInUse
	var inForce balancers
	var changed time.Time
	for tick := time.Tick(repairEvery); wake.Wait(ctx, s.proxyChanged, tick); {
		began := time.Now()
		s.mu.Lock()
		changed = cmp.Or(changed, s.changed)
		s.changed = time.Time{}
		local := svcproxy.Config{
			ServiceCIDRs: s.serviceRangesLocked(), PodCIDRs: prefixes(s.cluster.PodCIDR),
			NodeAddresses: s.cfg.Addresses, ControlPlane: addressPorts(s.members), LocalPodCIDRs: s.view.PodRanges(),
			Untranslated: s.dnsAddressesLocked(),
		}
		cfg := s.view.Proxy(local)
		held := announce.Config{Node: s.cfg.Addresses, Addresses: s.view.Addresses()}
		oversized := s.view.OversizedServices()
		restricted := s.view.Balancers()
		s.served.add(restricted)
		known := s.joined
		removed := s.removed
		revision := s.revision
		s.mu.Unlock()
		if !known {
			continue
		}
		var err error
		if removed {
			held.Addresses = nil
			err = s.cfg.Proxy.Remove(ctx)
		} else {
			inForce = s.restrict(ctx, &cfg, restricted, inForce)
			err = s.cfg.Proxy.Apply(ctx, cfg)
		}
		machine := s.cfg.Proxy.Addresses()
		s.mu.Lock()
		if s.view.SetMachineAddresses(machine) {
			s.proxyChanged.Send()
		}
		s.mu.Unlock()
		s.metrics.applied(began, changed, err)
		s.progress.tried(&s.progress.proxy, revision, err)
		if err != nil {
			s.cfg.Log.Error("apply service rules failed", "err", err)
			s.proxyChanged.Retry()
			continue
		}
		changed = time.Time{}
		s.release(restricted)
		s.cfg.Link.ReportRules(revision)
		if err := s.cfg.Announce.Apply(ctx, held); err != nil { // only once the rules for these addresses exist
			s.cfg.Log.Error("announce load balancer addresses failed", "err", err)
			s.proxyChanged.Retry()
		}
		before = s.report(before, s.serviceProblems(oversized))
		if now := s.cfg.Proxy.PortsInUse(); !slices.Equal(now, inUse) {
			inUse = now
			s.cfg.StatusChanged.Send()
		}
	}
}

// settle is how long a pod keeps running after it has left its services, so that clients that have just connected can send
// their requests. Go's HTTP server drops requests that arrive after its shutdown has begun.
const settle = time.Second

// LeaveServices waits until no node sends new Service connections to a terminating pod. It asks the control plane only if
// the pod is an endpoint. pod must have the status that the node sees.
func (s *Syncer) LeaveServices(ctx context.Context, pod *corev1.Pod) {
	s.mu.Lock()
	has := s.view.HasEndpoint(pod)
	last := isLastOfComposeService(s.view, pod)
	s.mu.Unlock()
	if !has {
		return
	}
	switch err := s.cfg.Link.LeaveServices(ctx, pod); {
	case err == nil && last: // its successor starts only after its end, so a pause would only lengthen the outage
	case err == nil:
		wake.Sleep(ctx, settle)
	case !errors.Is(ctx.Err(), context.Canceled):
		s.cfg.Log.Info("stopping a pod that other nodes may still use as an endpoint", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
}

// isLastOfComposeService reports whether a pod belongs to a Compose service of which no replica stays on this node.
func isLastOfComposeService(view *netview.View, pod *corev1.Pod) bool {
	for other := range view.Pods() {
		sameService := other.Namespace == pod.Namespace && other.Labels[projects.ServiceLabel] == pod.Labels[projects.ServiceLabel]
		if sameService && other.UID != pod.UID && other.DeletionTimestamp == nil {
			return false
		}
	}
	return projects.IsContainer(pod)
}

// forgetPause is the minimum pause between two scans of the conntrack table, as a multiple of the last scan's duration.
// With a million connections, a scan takes a second.
const forgetPause = 20

// forgetPods deletes the conntrack entries of endpoints whose pods have terminated.
func (s *Syncer) forgetPods(ctx context.Context) {
	for wake.Wait(ctx, s.podsEnded, nil) {
		s.mu.Lock()
		ended := s.view.Ended()
		// The pod of a Compose service gets its predecessor's address at once. Attach has deleted the old connections.
		for pod := range s.view.Pods() {
			if pod.DeletionTimestamp == nil {
				ended = slices.DeleteFunc(ended, func(a netip.Addr) bool { return slices.Contains(s.addresses[string(pod.UID)], a) })
			}
		}
		pods := prefixes(s.cluster.PodCIDR)
		s.mu.Unlock()
		// Skip hostNetwork pods: their address is the node's.
		ended = slices.DeleteFunc(ended, func(a netip.Addr) bool {
			return !slices.ContainsFunc(pods, func(p netip.Prefix) bool { return p.Contains(a) })
		})
		if len(ended) == 0 {
			continue
		}
		begun := time.Now()
		if err := s.cfg.Proxy.ForgetPods(ended); err != nil {
			s.cfg.Log.Warn("delete conntrack entries of terminated pods failed", "err", err)
		}
		wake.Wait(ctx, nil, time.After(forgetPause*time.Since(begun)))
	}
}

// serviceProblems returns the problems of the service rules.
func (s *Syncer) serviceProblems(oversized map[netview.Name]string) (out []problem) {
	for name, why := range oversized {
		out = append(out, problem{"services", name.String(), "ServiceRulesIncomplete", why})
	}
	for _, p := range s.cfg.Proxy.Problems() {
		if p.Pod != "" {
			out = append(out, problem{"pods", p.Pod, "HostPortNotServed", p.What})
		} else {
			out = append(out, problem{"services", p.Service, "ServiceRulesIncomplete", p.What})
		}
	}
	return out
}

// ServiceReady reports whether a Service has a ready endpoint.
func (s *Syncer) ServiceReady(namespace, name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view.ServiceReady(namespace, name)
}

// ServiceEnv returns the environment variables for the Services that are visible to a pod.
func (s *Syncer) ServiceEnv(pod *corev1.Pod) iter.Seq[corev1.EnvVar] {
	if projects.IsContainer(pod) { // programs such as Tailscale take KUBERNETES_SERVICE_HOST to mean that they can use the API
		return slices.Values([]corev1.EnvVar(nil))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view.ServiceEnv(pod.Namespace, pod.Spec.EnableServiceLinks == nil || *pod.Spec.EnableServiceLinks)
}
