package network

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/network/firewalld"
	"github.com/wherry-project/wherry/internal/network/link"
)

// Apply sets the kernel's state according to cfg: routes, VXLAN, masquerading, local addresses,
// forwarding. It reads the kernel's state each time, so applying the same cfg again repairs what
// other programs have removed, and otherwise changes nothing.
func (n *Network) Apply(ctx context.Context, cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	cfg = cfg.withDefaults()
	n.applying.Lock()
	defer n.applying.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	// Restore lost rules first, whatever else fails: without the rules, pods are not restricted.
	for _, t := range n.tables {
		if err := t.Restore(ctx, n.rules); err != nil {
			return fmt.Errorf("restore network rules: %w", err)
		}
	}
	k, err := n.look()
	if err != nil {
		return err
	}
	w, err := plan(cfg, k)
	if err != nil {
		return err
	}
	var unreachable error
	if len(w.unreachable) > 0 {
		unreachable = fmt.Errorf("%s: give either all nodes an IPv4 advertise-address, or none", strings.Join(w.unreachable, ", "))
	}
	faults.Set(n.opts.Log, "pods of other nodes cannot be reached", unreachable)
	// Commit the rules first: no pod may send a packet before they are in force.
	found, err := n.passFirewalls(ctx, w.uses)
	if err != nil {
		return err
	}
	w.firewall = found.needMark
	for _, t := range n.tables {
		w.forwarding[t.Family] = n.sysctls.forwardingOf(t.Family, k)
		if err := t.Apply(ctx, n.rules, render(t.Family, cfg, w)); err != nil {
			return fmt.Errorf("commit network rules: %w", err)
		}
	}
	if err := n.sysctls.forward(k, w.settings.ipv6()); err != nil {
		return fmt.Errorf("enable IP forwarding: %w", err)
	}
	if err := n.sysctls.keepHalfClosed(); err != nil { // the setting exists since the rules have loaded connection tracking
		return err
	}
	if err := n.reconcile(w); err != nil {
		return err
	}
	if found.firewalld { // last, since it may be slow, and its rules trust the addresses that the tables above check
		found.obstacles = errors.Join(found.obstacles, firewalld.Apply(ctx, n.opts.SystemBus, firewalldRules(cfg, w)))
	}
	faults.Set(n.opts.Log, FirewallFault, found.obstacles)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.now = w.settings
	for _, r := range cfg.PodCIDRs {
		n.addrs.of(r.Addr()).setRange(r)
	}
	return nil
}

func (n *Network) look() (k kernelState, err error) {
	// List the routes first: a pod that is attached meanwhile must not have a route without its link,
	// which would be deleted.
	if k.routes, err = n.links.Routes.List(link.AnyProtocol); err != nil {
		return k, err
	}
	if k.links, err = n.links.Links(); err != nil {
		return k, err
	}
	k.addresses, err = n.links.Addresses.List()
	return k, err
}

// reconcile sets links, addresses, neighbours and routes according to w. An object is added before
// the objects that depend on it, and deleted after them.
func (n *Network) reconcile(w wanted) error {
	k, err := n.look()
	if err != nil {
		return err
	}
	if err := n.applyRoutingRules(w.destinations); err != nil {
		return err
	}
	index, err := n.applyVXLAN(k, w.vxlan, w.settings.ipv6())
	if err != nil {
		return err
	}
	w.bind(index)
	if err := n.applyAddresses(k, w, index); err != nil {
		return err
	}
	if w.vxlan != nil {
		if err := n.applyNeighbours(w, index); err != nil {
			return err
		}
	}
	if err := n.applyRoutes(w); err != nil {
		return err
	}
	// A sysctl for all links, set for example by sysctl --system, also overwrites the settings of pod links.
	for _, l := range k.links {
		if strings.HasPrefix(l.Name, podLinkPrefix) {
			if err := harden(n.links, l.Name, w.settings.ipv6()); err != nil {
				return err
			}
		}
	}
	return n.removeOrphans(k)
}

// bind replaces viaVXLAN by the index of the VXLAN device.
func (w *wanted) bind(index int) {
	for i := range w.addresses {
		if w.addresses[i].Link == viaVXLAN {
			w.addresses[i].Link = index
		}
	}
	for i := range w.routes {
		if w.routes[i].Link == viaVXLAN {
			w.routes[i].Link = index
		}
	}
	for i := range w.neighs {
		w.neighs[i].Link = index
	}
	for i := range w.forwards {
		w.forwards[i].Link = index
	}
}

// applyVXLAN creates the VXLAN device, recreates it if its settings differ, or removes it. It
// returns the device's index.
func (n *Network) applyVXLAN(k kernelState, want *device, ipv6 bool) (int, error) {
	have, ok := k.byName(vxlanName)
	if ok && !want.matches(have) {
		if err := n.links.Delete(vxlanName); err != nil {
			return 0, err
		}
		ok = false
	}
	if want == nil {
		return 0, nil
	}
	if !ok {
		if err := n.links.AddVXLAN(vxlanName, want.mac, want.mtu, want.spec); err != nil {
			return 0, err
		}
		var err error
		if have, ok, err = n.links.Find(vxlanName); err != nil || !ok {
			return 0, errors.Join(fmt.Errorf("VXLAN device %s was deleted immediately after its creation", vxlanName), err)
		}
	}
	if have.MTU != want.mtu {
		if err := n.links.SetMTU(vxlanName, want.mtu); err != nil {
			return 0, err
		}
	}
	if err := harden(n.links, vxlanName, ipv6); err != nil {
		return 0, err
	}
	if !have.Up {
		if err := n.links.SetUpIndex(have.Index); err != nil {
			return 0, err
		}
	}
	return have.Index, nil
}

// matches reports whether a link is the desired device, apart from the settings that can change in place. A nil
// device matches no link.
func (d *device) matches(l link.Link) bool {
	if d == nil || l.VXLAN == nil {
		return false
	}
	return *l.VXLAN == d.spec && bytes.Equal(l.MAC, d.mac)
}

func (n *Network) applyAddresses(k kernelState, w wanted, vxlan int) error {
	want := make(map[link.Address]bool, len(w.addresses))
	for _, a := range w.addresses {
		a.Label = ""
		want[a] = true
	}
	for _, a := range k.addresses {
		key := a
		key.Label = ""
		if want[key] {
			delete(want, key)
			continue
		}
		onVXLAN := vxlan != 0 && a.Link == vxlan
		if a.Label == link.ClusterLabel || onVXLAN { // any other address is not the pod network's to delete
			if err := n.links.Addresses.Delete(a); err != nil {
				return err
			}
		}
	}
	for _, a := range w.addresses {
		key := a
		key.Label = ""
		if want[key] {
			if err := n.links.Addresses.Add(a); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *Network) applyNeighbours(w wanted, index int) error {
	have, err := n.links.Neighbours.List(index)
	if err != nil {
		return err
	}
	err = link.Diff(have, w.neighs, neighbourKey).SetThenDelete(n.links.Neighbours.Set, n.links.Neighbours.Delete)
	if err != nil {
		return err
	}
	fdb, err := n.links.Forwards.List(index)
	if err != nil {
		return err
	}
	return link.Diff(fdb, w.forwards, forwardKey).SetThenDelete(n.links.Forwards.Set, n.links.Forwards.Delete)
}

func neighbourKey(n link.Neighbour) (id, all string) {
	return n.Address.String(), n.Address.String() + n.MAC.String()
}

// forwardKey identifies an entry by its MAC alone: a node that changes its address also changes
// its MAC.
func forwardKey(f link.Forward) (id, all string) {
	return f.MAC.String(), f.MAC.String() + f.Host.String()
}

func routeKey(r link.Route) (id, all string) {
	return r.Destination.String(), fmt.Sprint(r)
}

// applyRoutes sets the routes to other nodes and services, and repairs the
// pods' routes. If another program has a route to the same destination, it returns an error
// instead of replacing that route.
func (n *Network) applyRoutes(w wanted) error {
	k, err := n.look() // the VXLAN device may have been added or removed
	if err != nil {
		return err
	}
	pods := k.podLinks()
	var have []link.Route
	foreign := make(map[string]link.Route)
	routed := make(map[link.Route]bool)
	want := w.routes
	for _, r := range k.routes {
		id, _ := routeKey(r)
		switch {
		case r.Protocol != protocol:
			if r.Metric == 0 {
				foreign[id] = r
			}
		case pods[r.Link]:
			routed[r] = true
		default:
			have = append(have, r)
		}
	}
	if err := n.routePods(k, w.settings, routed); err != nil {
		return err
	}
	for _, r := range want {
		id, _ := routeKey(r)
		if o, ok := foreign[id]; ok {
			return fmt.Errorf("a route to %s that Wherry did not create conflicts with the pod network (link %d, protocol %d): delete it, "+
				"or choose other pod and service ranges", id, o.Link, o.Protocol)
		}
	}
	return link.Diff(have, want, routeKey).SetThenDelete(n.addRoute, n.links.Routes.Delete)
}

// routePods adds the routes to attached pods that are not in routed. These routes name the node's address as their source, so
// the kernel deletes them when the node loses its address, even for a moment.
func (n *Network) routePods(k kernelState, set settings, routed map[link.Route]bool) error {
	for _, l := range k.links {
		p, _ := parseAlias(l.Alias) // other links have no addresses
		for _, a := range p.Addresses {
			if r := podRoute(l.Index, a, set); set.ready && !routed[r] {
				if err := n.routePod(p, r); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// routePod adds a route unless its pod is being attached or detached. It holds mu, so that no other pod gets the address meanwhile.
func (n *Network) routePod(p Pod, r link.Route) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.busy[p.Link] || !slices.Equal(n.pods[p.ID].Addresses, p.Addresses) {
		return nil
	}
	return n.links.Routes.Add(r)
}

// addRoute adds a route. If the kernel refuses another node's address as a gateway, only that node's pods are affected.
func (n *Network) addRoute(r link.Route) error {
	err := n.links.Routes.Add(r)
	if !r.Gateway.IsValid() || !errors.Is(err, syscall.EINVAL) {
		return err
	}
	if n.opts.Log != nil {
		n.opts.Log.Warn("pods of another node cannot be reached: check its address and pod range", "range", r.Destination, "err", err)
	}
	return nil
}

// removeOrphans deletes pod links that an Attach left unfinished when its process was killed.
func (n *Network) removeOrphans(k kernelState) error {
	for _, l := range k.links {
		if _, ok := parseAlias(l.Alias); ok || !k.podLinks()[l.Index] || n.isBusy(l.Name) {
			continue
		}
		if err := n.links.Delete(l.Name); err != nil {
			return err
		}
	}
	return nil
}
