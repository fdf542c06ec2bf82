package replicalink

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

const (
	// overhead is the size of the headers that WireGuard adds over IPv6. Over IPv4, the spare 20 bytes suffice for PPPoE.
	overhead = 80
	// sessionLife is how long WireGuard uses the keys of a handshake. A working link renews the keys every two minutes.
	sessionLife = 3 * time.Minute
)

// Link is this node's end of the link. It is safe for concurrent use.
type Link struct {
	netNS  string
	links  *link.Handle
	rules  *nft.Conn
	device device

	mu     sync.Mutex // held during Apply
	tables []*nft.Owned
	last   wanted
}

// Open opens the link in a network namespace; an empty path means the caller's own. It changes nothing, and loads no module.
func Open(netNS string) (*Link, error) {
	links, err := link.Open(netNS)
	if err != nil {
		return nil, err
	}
	rules, err := nft.Open(netNS)
	if err != nil {
		return nil, errors.Join(err, links.Close())
	}
	return &Link{netNS: netNS, links: links, rules: rules, device: wireGuard{netNS: netNS, links: links}, tables: nft.Own(name)}, nil
}

// Close closes the netlink connections. The device and the rules stay for the next Open.
func (l *Link) Close() error { return errors.Join(l.rules.Close(), l.links.Close()) }

// Watch runs until ctx ends, and calls changed when another program has changed the rules, which Apply then repairs.
func (l *Link) Watch(ctx context.Context, changed func()) error {
	return l.rules.Watch(ctx, changed, nft.BothFamilies(name)...)
}

// Apply sets the link up for all volumes of this node, or removes the link if there are no volumes. It repairs what other
// programs have changed, and disturbs no connection that is still wanted. After it has succeeded, DRBD may listen on the
// volumes' ports at this node's [Address]. A peer that cannot be used is no error: see [Link.Problem].
func (l *Link) Apply(ctx context.Context, volumes []Volume, nodes Nodes) error {
	if len(volumes) == 0 {
		return l.Remove(ctx)
	}
	if err := validate(volumes, nodes); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = plan(volumes, nodes)
	l.resetClosing()
	// The rules come first: without them, every machine and every pod could reach the address.
	for _, t := range l.tables {
		if err := t.Apply(ctx, l.rules, render(t.Family, l.last)); err != nil {
			return err
		}
	}
	index, err := l.applyDevice(l.last)
	if err != nil {
		return err
	}
	if err := l.applyRoutes(index, l.last); err != nil {
		return err
	}
	return l.applyPeers(l.last.peers)
}

func validate(volumes []Volume, nodes Nodes) error {
	if nodes.Self == "" || len(nodes.Addresses) == 0 {
		return errors.New("the link for replicas needs the node's name and address")
	}
	used := map[uint16]bool{}
	for _, v := range volumes {
		if v.Port == 0 || used[v.Port] {
			return fmt.Errorf("a replicated volume has the port %d, but each volume needs a port of its own", v.Port)
		}
		used[v.Port] = true
	}
	return nil
}

// Remove removes the device with its key, and then the rules.
func (l *Link) Remove(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resetClosing()
	l.last = wanted{}
	if err := l.links.Delete(name); err != nil {
		return err
	}
	var errs []error
	for _, t := range l.tables {
		errs = append(errs, t.Apply(ctx, l.rules, nil))
	}
	return errors.Join(errs...)
}

// applyDevice gives the device its key, MTU and address, and returns its index.
func (l *Link) applyDevice(w wanted) (int, error) {
	if err := l.device.create(); err != nil {
		return 0, err
	}
	dev, found, err := l.links.Find(name)
	if err != nil || !found {
		return 0, errors.Join(fmt.Errorf("find device %s after its creation", name), err)
	}
	if err := l.applyKey(); err != nil {
		return 0, err
	}
	addresses, err := l.links.Addresses.List()
	if err != nil {
		return 0, err
	}
	if err := l.applyMTU(dev, w.outer, addresses); err != nil {
		return 0, err
	}
	// No rule filters IPv6 inside the tunnel. The setting is missing if the kernel has no IPv6.
	err = l.links.SetSysctls(link.Sysctl{Name: "net/ipv6/conf/" + name + "/disable_ipv6", Value: "1"})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	own := link.Address{Link: dev.Index, Prefix: netip.PrefixFrom(w.own, 32), HostScope: true, Label: name}
	have := slices.DeleteFunc(addresses, func(a link.Address) bool { return a.Link != dev.Index })
	changes := link.Diff(have, []link.Address{own}, link.ByValue)
	if err := changes.DeleteThenSet(l.links.Addresses.Add, l.links.Addresses.Delete); err != nil {
		return 0, err
	}
	if dev.Up {
		return dev.Index, nil
	}
	err = l.links.SetUpIndex(dev.Index)
	if errors.Is(err, unix.EADDRINUSE) {
		return 0, fmt.Errorf("another program has UDP port %d, which replicated claims need: give that program another port: %w", Port, err)
	}
	return dev.Index, err
}

func (l *Link) applyKey() error {
	s, err := l.device.state()
	if err != nil {
		return err
	}
	if s.public != (key{}) && s.port == Port {
		return nil // a new key would cut off the peers until they have learned it
	}
	var private key
	_, _ = rand.Read(private[:]) // never fails; the kernel clamps the key
	return l.device.identify(private)
}

// applyMTU derives the MTU from the interface that has the node's address. While no interface has the address, the MTU stays.
// WireGuard lets routers fragment its packets, so a path with a smaller MTU works too.
func (l *Link) applyMTU(dev link.Link, outer netip.Addr, addresses []link.Address) error {
	i := slices.IndexFunc(addresses, func(a link.Address) bool { return a.Prefix.Addr() == outer })
	if i < 0 {
		return nil
	}
	uplink, err := l.links.ByIndex(addresses[i].Link)
	if err != nil || dev.MTU == uplink.MTU-overhead {
		return err
	}
	return l.links.SetMTU(name, uplink.MTU-overhead)
}

func (l *Link) applyRoutes(index int, w wanted) error {
	have, err := l.links.Routes.List(protocol)
	if err != nil {
		return err
	}
	var want []link.Route
	for _, v := range w.volumes {
		r := link.Route{Destination: netip.PrefixFrom(Address(v.Peer), 32), Link: index, Source: w.own, Protocol: protocol}
		if v.Peer != "" && !slices.Contains(want, r) {
			want = append(want, r)
		}
	}
	have = slices.DeleteFunc(have, func(r link.Route) bool { return r.Link != index })
	return link.Diff(have, want, link.ByValue).DeleteThenSet(l.links.Routes.Add, l.links.Routes.Delete)
}

// applyPeers changes only the peers that differ, so the sessions of the other peers continue.
func (l *Link) applyPeers(want map[key]peer) error {
	s, err := l.device.state()
	if err != nil {
		return err
	}
	var errs []error
	for k := range s.peers {
		if _, keep := want[k]; !keep {
			errs = append(errs, l.device.removePeer(k))
		}
	}
	for k, p := range want {
		have := s.peers[k]
		moved := p.endpoint.IsValid() && p.endpoint != have.endpoint
		if moved || !slices.Equal(p.allowed, have.allowed) {
			errs = append(errs, l.device.setPeer(k, p))
		}
	}
	return errors.Join(errs...)
}

// Key returns this node's public key, or "" if there is no link. It asks the kernel, so a new process finds the key before Apply.
func (l *Link) Key() (string, error) {
	if _, found, err := l.links.Find(name); err != nil || !found {
		return "", err
	}
	s, err := l.device.state()
	if err != nil || s.public == (key{}) {
		return "", err
	}
	return s.public.String(), nil
}

// Problem says why the link to the peer of a volume does not work, with the remedy. It returns "" if it knows of no problem.
func (l *Link) Problem(node string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	k, usable := l.last.keys[node]
	if !usable {
		return l.last.problems[node]
	}
	s, err := l.device.state()
	if err != nil {
		return err.Error()
	}
	if time.Since(s.handshakes[k]) > sessionLife {
		return fmt.Sprintf("node %s does not answer WireGuard's handshake: if it runs, allow UDP port %d between the nodes", node, Port)
	}
	return ""
}
