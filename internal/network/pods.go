package network

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/derivedmac"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// defaultRoute returns a pod's default route for the family of an address. No link has the gateway's
// address: a permanent neighbour entry in the pod maps it to the node's end of the link.
func defaultRoute(index int, a netip.Addr) link.Route {
	gateway := netip.AddrFrom4([4]byte{169, 254, 1, 1})
	if a.Is6() {
		gateway = netip.AddrFrom16([16]byte{0xfe, 0x80, 15: 1})
	}
	return link.Route{Destination: netip.PrefixFrom(a, 0).Masked(), Link: index, Gateway: gateway, OnLink: a.Is4()}
}

// podRoute returns the node's route to an address of a pod.
func podRoute(index int, a netip.Addr, set settings) link.Route {
	return link.Route{Destination: host(a), Link: index, Source: sameFamily(set.sources, a), Protocol: protocol}
}

const (
	podLink     = "eth0"
	aliasFormat = "wherry/1"
	maxID       = 100
)

// Attach creates a pod's namespace and link and assigns its address. A pod that is already
// attached is returned unchanged; an incomplete one is recreated. The error is ErrUnavailable
// before the first Apply and when the range has no free address, and ErrConflict when one of cfg.Addresses
// belongs to another pod.
func (n *Network) Attach(ctx context.Context, cfg PodConfig) (Pod, error) {
	if err := validID(cfg.ID); err != nil {
		return Pod{}, err
	}
	if err := ctx.Err(); err != nil {
		return Pod{}, err
	}
	p, set, there, err := n.begin(cfg)
	if err != nil {
		return Pod{}, fmt.Errorf("attach pod %s: %w", cfg.ID, err)
	}
	if there {
		if ok, err := n.stillThere(p); err != nil || ok {
			n.end(p, true)
			return p, err
		}
	}
	if !there {
		err = n.clean(p, set.ranges)
	}
	if err == nil {
		err = n.build(ctx, p, cfg.Owner, set)
	}
	if err != nil {
		defer n.end(p, false)
		// Keep the namespace of a running pod: only its link was lost.
		undo := n.links.Delete(p.Link)
		if !there {
			undo = n.tearDown(p.ID, p.Link)
		}
		return Pod{}, fmt.Errorf("attach pod %s: %w", cfg.ID, errors.Join(err, undo))
	}
	n.end(p, true)
	return p, nil
}

// begin reserves an address and marks the link as busy. The result there reports whether the pod is
// already attached.
func (n *Network) begin(cfg PodConfig) (p Pod, set settings, there bool, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p, there = n.pods[cfg.ID]
	if there && len(cfg.Addresses) > 0 && !slices.Equal(cfg.Addresses, p.Addresses) {
		return p, set, there, apierr.New(apierr.ErrConflict, "it has the addresses %v, not %v", p.Addresses, cfg.Addresses)
	}
	if !n.now.ready {
		return p, set, there, apierr.Unavailable("the node's network is not configured yet")
	}
	if there {
		n.addrs.setNamespace(cfg.ID, cfg.Namespace)
	} else {
		p = Pod{ID: cfg.ID, NetNS: cfg.NetNS, Link: linkName(cfg.ID)}
		if p.Addresses, err = n.addrs.take(cfg, n.now.ranges); err != nil {
			return p, set, there, err
		}
	}
	if p.NetNS == "" {
		p.NetNS = cfg.NetNS
		if p.NetNS == "" {
			p.NetNS = n.pinPath(cfg.ID)
		}
	}
	n.busy[p.Link] = true
	return p, n.now, there, nil
}

// end records the result of an Attach; if it failed, the address is released.
func (n *Network) end(p Pod, attached bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.busy, p.Link)
	if attached {
		n.pods[p.ID] = p
		return
	}
	delete(n.pods, p.ID)
	n.addrs.free(p.ID)
}

func (n *Network) isBusy(name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.busy[name] {
		return true
	}
	for _, p := range n.pods { // attached since the links were listed
		if p.Link == name {
			return true
		}
	}
	return false
}

// stillThere reports whether the complete link and the namespace of an attached pod still exist.
func (n *Network) stillThere(p Pod) (bool, error) {
	l, ok, err := n.links.Find(p.Link)
	if err != nil || !ok {
		return false, err
	}
	if a, ok := parseAlias(l.Alias); !ok || a.ID != p.ID || !slices.Equal(a.Addresses, p.Addresses) {
		return false, nil
	}
	return netns.Pinned(p.NetNS)
}

// build creates the pod's namespace and link. It sets the link's alias last, which marks the link
// as complete.
func (n *Network) build(ctx context.Context, p Pod, owner netns.IDs, set settings) error {
	inner, err := n.openInner(p, owner)
	if err != nil {
		return err
	}
	defer inner.Close()
	mac := derivedmac.Pod(p.Addresses[0])
	veth := link.Veth{
		Name: p.Link, Peer: podLink, MAC: gatewayMAC(), PeerMAC: mac, MTU: set.mtu, PeerNetNSHandle: inner, Up: true,
	}
	index, err := n.links.AddVeth(veth)
	if errors.Is(err, fs.ErrExist) { // left incomplete by an earlier process
		if err := n.links.Delete(p.Link); err != nil {
			return err
		}
		index, err = n.links.AddVeth(veth)
	}
	if err != nil {
		return err
	}
	// Do this before the pod's end is up: until then no packet can arrive.
	if err := harden(n.links, p.Link, set.ipv6()); err != nil {
		return err
	}
	if err := configure(inner, p.Addresses); err != nil {
		return err
	}
	if err := n.awaitLink(ctx, index, inner, p.Addresses); err != nil {
		return err
	}
	for _, a := range p.Addresses {
		if err := n.links.Neighbours.Set(link.Neighbour{Link: index, Address: a, MAC: mac}); err != nil {
			return err
		}
		if err := n.links.Routes.Add(podRoute(index, a, set)); err != nil {
			return err
		}
	}
	return n.links.SetAliasIndex(index, aliasOf(p))
}

// openInner opens the pod's namespace, and creates it first if the caller provided none.
func (n *Network) openInner(p Pod, owner netns.IDs) (inner *link.Handle, err error) {
	if p.NetNS == n.pinPath(p.ID) {
		made, err := netns.MakeWith(p.NetNS, owner, func() (err error) {
			inner, err = link.Open("")
			return err
		})
		if made {
			return inner, nil
		}
		if inner != nil {
			inner.Close()
		}
		if err != nil {
			return nil, err
		}
	}
	return link.Open(p.NetNS)
}

// awaitLink waits until the node's end of a pod link can send and the pod can receive, so that the
// first packet to a pod is not lost. Usually, the first check succeeds.
func (n *Network) awaitLink(ctx context.Context, index int, inner *link.Handle, addresses []netip.Addr) error {
	const tries, pause = 10_000, time.Millisecond
	for range tries {
		ok, err := n.links.Running(index)
		if i := slices.IndexFunc(addresses, netip.Addr.Is6); ok && i >= 0 {
			ok, err = inner.Routes.IsLocal(addresses[i])
		}
		if err != nil || ok {
			return err
		}
		if !wake.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("link %d is not ready after %v", index, tries*pause)
}

// configure sets up the links in a pod's namespace.
func configure(inner *link.Handle, addresses []netip.Addr) error {
	if err := inner.SetUpIndex(lo); err != nil {
		return err
	}
	l, ok, err := inner.Find(podLink)
	if err != nil {
		return err
	} else if !ok {
		return fmt.Errorf("link %s is missing in the pod's namespace", podLink)
	}
	// A namespace inherits the machine's value, but the scripts of VPN images expect the 1 that they find under Docker.
	usual := machineForwarding(nft.IPv4, forwardAll)
	if err := harden(inner, podLink, slices.ContainsFunc(addresses, netip.Addr.Is6), usual); err != nil { // ::1 on lo still works
		return err
	}
	// The pod's only neighbour is permanent. Unresolved neighbours would stay for seconds in the table that the whole machine shares.
	if err := inner.DisableARP(l.Index); err != nil {
		return err
	}
	if err := inner.SetUpIndex(l.Index); err != nil {
		return err
	}
	for _, a := range addresses {
		if err := inner.Addresses.Add(link.Address{Link: l.Index, Prefix: host(a)}); err != nil {
			return err
		}
		route := defaultRoute(l.Index, a)
		if err := inner.Neighbours.Set(link.Neighbour{Link: l.Index, Address: route.Gateway, MAC: gatewayMAC()}); err != nil {
			return err
		}
		if err := inner.Routes.Add(route); err != nil {
			return err
		}
	}
	return nil
}

// Detach removes a pod's link, route and address, and its namespace if Attach created it. It is
// no error if the pod is not attached.
func (n *Network) Detach(ctx context.Context, id string) error {
	if err := validID(id); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	name := linkName(id)
	n.mu.Lock()
	n.busy[name] = true
	n.mu.Unlock()
	err := n.tearDown(id, name)
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.busy, name)
	if err != nil {
		return fmt.Errorf("detach pod %s: %w", id, err)
	}
	delete(n.pods, id)
	n.addrs.free(id)
	return nil
}

// tearDown removes what build created. Deleting a link takes the kernel about 25 ms, during which
// no other link can be created. Therefore tearDown only unpins a namespace that Attach created;
// the kernel then deletes it with its link in the background, many at once. The route is deleted
// first: from then on the pod cannot be reached, and its address can be reused. The alias is also
// removed: if something still holds the namespace, Apply deletes the link as an orphan.
func (n *Network) tearDown(id, name string) error {
	pin := n.pinPath(id)
	ours, err := netns.Pinned(pin)
	if err == nil && ours {
		err = n.disown(name)
	} else if err == nil {
		err = n.links.Delete(name)
	}
	return errors.Join(err, netns.Delete(pin))
}

// disown removes a pod's route and the alias of its link.
func (n *Network) disown(name string) error {
	l, ok, err := n.links.Find(name)
	if err != nil || !ok {
		return err
	}
	p, _ := parseAlias(l.Alias) // an incomplete link has no addresses
	for _, a := range p.Addresses {
		route := link.Route{Destination: host(a), Link: l.Index, Protocol: protocol}
		if err := n.links.Routes.Delete(route); err != nil {
			return err
		}
	}
	return n.links.SetAliasIndex(l.Index, "")
}

// List returns the pods that exist in the kernel, sorted by ID, including those that an earlier
// process attached.
func (n *Network) List(ctx context.Context) ([]Pod, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	links, err := n.links.Links()
	if err != nil {
		return nil, err
	}
	pins, err := n.pins()
	if err != nil {
		return nil, err
	}
	var pods []Pod
	for _, l := range links {
		if !strings.HasPrefix(l.Name, podLinkPrefix) {
			continue
		}
		if p, ok := parseAlias(l.Alias); ok && p.Link == l.Name {
			if pins[p.ID] {
				p.NetNS = n.pinPath(p.ID)
				delete(pins, p.ID)
			}
			pods = append(pods, n.remembered(p))
		}
	}
	for id := range pins {
		pods = append(pods, Pod{ID: id, NetNS: n.pinPath(id), Link: linkName(id)})
	}
	slices.SortFunc(pods, func(a, b Pod) int { return strings.Compare(a.ID, b.ID) })
	return pods, nil
}

// remembered adds the path of a namespace that the caller passed to this process.
func (n *Network) remembered(p Pod) Pod {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.NetNS == "" {
		p.NetNS = n.pods[p.ID].NetNS
	}
	return p
}

// pins returns the IDs of the pods whose namespaces are pinned in the run directory.
func (n *Network) pins() (map[string]bool, error) {
	entries, err := os.ReadDir(n.opts.RunDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list pinned namespaces: %w", err)
	}
	ids := make(map[string]bool, len(entries))
	for _, e := range entries {
		ids[e.Name()] = true
	}
	return ids, nil
}

func (n *Network) pinPath(id string) string { return beneath.Join(n.opts.RunDir, id) }

func validID(id string) error {
	validLength := id != "" && len(id) <= maxID
	isFileName := id == filepath.Base(id) && !strings.HasPrefix(id, ".")
	if !validLength || !isFileName || strings.ContainsAny(id, " \n\x00") {
		return apierr.BadRequest("pod ID %q: must be a file name of 1 to %d bytes without spaces", id, maxID)
	}
	return nil
}

// linkName returns the name of the node's end of a pod's link. It contains a hash, because link
// names are limited to 15 bytes.
func linkName(id string) string {
	sum := sha256.Sum256([]byte(id))
	return podLinkPrefix + hex.EncodeToString(sum[:6])
}

func aliasOf(p Pod) string {
	fields := []string{aliasFormat, p.ID}
	for _, a := range p.Addresses {
		fields = append(fields, a.String())
	}
	return strings.Join(fields, " ")
}

// parseAlias parses an alias that aliasOf created; ok is false for any other text.
func parseAlias(alias string) (p Pod, ok bool) {
	f := strings.Split(alias, " ")
	if len(f) < 3 || f[0] != aliasFormat {
		return Pod{}, false
	}
	p = Pod{ID: f[1], Link: linkName(f[1])}
	for _, text := range f[2:] {
		a, err := netip.ParseAddr(text)
		if err != nil {
			return Pod{}, false
		}
		p.Addresses = append(p.Addresses, a)
	}
	return p, true
}
