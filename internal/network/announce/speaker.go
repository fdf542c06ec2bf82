package announce

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/vip"
)

// speaker holds and announces the addresses of one family.
type speaker struct {
	links *link.Handle
	rules *nft.Conn
	log   *slog.Logger

	mu        sync.Mutex
	table     *nft.Owned
	applied   bool
	node      netip.Addr
	uplink    link.Link // the link with the node's address
	addresses []Address
	claims    map[netip.Addr]*vip.Claim
	peers     peers
	conn      *link.ARPConn // nil while the socket is closed
	changed   chan struct{}
	// rendered caches the table for input, because every change of any service causes an apply.
	input    ruleInput
	rendered *nft.Table
}

// ruleInput is the input of render. In its addresses, Others lists only the peers that are alive.
type ruleInput struct {
	node      netip.Addr
	uplink    string
	addresses []Address
}

// onLink returns the link address for a held IP.
func (a *speaker) onLink(ip netip.Addr) link.Address {
	return vip.OnLink(ip, a.uplink.Index, link.ServiceLabel, lifetime)
}

func (a *speaker) apply(ctx context.Context, cfg Config) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	family := a.table.Family
	a.addresses = nil
	if own := family.Addrs(cfg.Node); len(own) > 0 {
		a.node = own[0]
		a.addresses = slices.DeleteFunc(slices.Clone(cfg.Addresses), func(x Address) bool { return !family.Has(x.IP) })
	}
	if a.applied && len(a.addresses)+len(a.claims) == 0 {
		return a.commit(ctx)
	}
	present, err := a.look()
	if err != nil {
		return err
	}
	claims := map[netip.Addr]*vip.Claim{}
	for _, x := range a.addresses {
		c := a.claims[x.IP]
		if c == nil {
			_, held := present[x.IP]
			c = &vip.Claim{Held: held}
		}
		// A standby node keeps an address only to forward new connections, so that the existing connections survive.
		forwards := c.Held && len(x.Others) > 0
		if x.Standby && !forwards {
			continue
		}
		c.Rank = x.Rank
		claims[x.IP] = c
	}
	// After a restart, connections must continue to go to the same nodes, without waiting for their answers.
	a.peers.set(a.targets(claims), !a.applied)
	// An address must leave its link before its rules go: without them, programs of the host would answer there.
	if err := a.release(present, claims); err != nil {
		return err
	}
	if err := a.commit(ctx); err != nil {
		return err
	}
	a.claims = claims
	a.applied = true
	select {
	case a.changed <- struct{}{}:
	default:
	}
	return a.restore(present)
}

// look finds the uplink, and returns the service addresses that are on the node's links.
func (a *speaker) look() (map[netip.Addr]link.Address, error) {
	list, err := a.links.Addresses.List()
	if err != nil {
		return nil, err
	}
	present := map[netip.Addr]link.Address{}
	for _, x := range list {
		switch ip := x.Prefix.Addr(); {
		case ip == a.node:
			if a.uplink, err = a.links.ByIndex(x.Link); err != nil {
				return nil, err
			}
		case x.Label == link.ServiceLabel && a.table.Family.Has(ip):
			present[ip] = x
		}
	}
	if a.uplink.Index != 0 && !a.uplink.Ethernet() {
		return present, a.useLAN(list)
	}
	return present, nil
}

// useLAN is for a node whose address is a tunnel's. It makes the Ethernet link in the service addresses' network the uplink. A node
// without such a link, as at another site, holds no address.
func (a *speaker) useLAN(own []link.Address) error {
	all := a.addresses
	a.addresses = nil
	for _, lan := range own {
		inside := slices.DeleteFunc(slices.Clone(all), func(x Address) bool { return !lan.Prefix.Contains(x.IP) })
		if lan.HostScope || len(inside) == 0 {
			continue
		}
		on, err := a.links.ByIndex(lan.Link)
		if err != nil {
			return err
		}
		if !on.Ethernet() {
			continue
		}
		for i := range inside {
			inside[i].Others = nil // their addresses lead into the tunnel, which carries no packets of clients
		}
		a.node = lan.Prefix.Addr()
		a.uplink = on
		a.addresses = inside
		break
	}
	return nil
}

// release deletes the service addresses that are not held according to claims.
func (a *speaker) release(present map[netip.Addr]link.Address, claims map[netip.Addr]*vip.Claim) (err error) {
	for ip, x := range present {
		if c := claims[ip]; c == nil || !c.Held {
			delete(a.claims, ip)
			err = errors.Join(err, a.links.Addresses.Delete(x))
			if a.conn != nil { // the probe lets another node take over at once
				err = errors.Join(err, vip.SendProbe(a.conn, ip, link.Broadcast))
			}
		}
	}
	return err
}

// restore adds the held addresses that are missing to their links.
func (a *speaker) restore(present map[netip.Addr]link.Address) (err error) {
	for ip, c := range a.claims {
		if _, there := present[ip]; c.Held && !there {
			err = errors.Join(err, a.links.Addresses.Add(a.onLink(ip)))
		}
	}
	return err
}

// targets returns the peers that receive connections to the addresses that this node holds.
func (a *speaker) targets(claims map[netip.Addr]*vip.Claim) (out []netip.Addr) {
	for _, x := range a.addresses {
		if c := claims[x.IP]; c != nil && c.Held {
			out = append(out, x.Others...)
		}
	}
	return out
}

func (a *speaker) commit(ctx context.Context) error {
	in := ruleInput{node: a.node, uplink: a.uplink.Name, addresses: slices.Clone(a.addresses)}
	for i, x := range in.addresses {
		in.addresses[i].Others = slices.DeleteFunc(slices.Clone(x.Others), func(o netip.Addr) bool { return !a.peers.alive(o) })
	}
	if !reflect.DeepEqual(in, a.input) {
		a.input = in
		a.rendered = render(in.node, in.uplink, in.addresses)
	}
	err := a.table.Apply(ctx, a.rules, a.rendered)
	a.peers.changed = err != nil
	return err
}

// run implements Announcer.Run for one family.
func (a *speaker) run(ctx context.Context) {
	var logged time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.changed:
		}
		for ctx.Err() == nil {
			err := a.serve(ctx)
			if err == nil {
				break
			}
			if time.Since(logged) > 15*time.Second { // only a repeated warning becomes a lasting fault
				logged = time.Now()
				a.log.Warn("announce service addresses failed; retrying", "err", err)
			}
			select {
			case <-ctx.Done():
			case <-time.After(reopen):
			}
		}
	}
}

// open opens the ARP or NDP socket. It returns nil if there are no claims.
func (a *speaker) open() (*link.ARPConn, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.claims) == 0 {
		return nil, nil
	}
	conn, err := a.links.ListenARP(a.node)
	if err != nil {
		return nil, errors.Join(err, a.disconnected())
	}
	a.conn = conn
	return conn, nil
}

// shut closes the socket. If failed is set, it also releases all addresses.
func (a *speaker) shut(failed bool) (err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if failed {
		err = a.disconnected()
	}
	conn := a.conn
	a.conn = nil
	return errors.Join(err, conn.Close())
}

// serve runs the protocol on one socket until an error occurs. It returns nil when ctx ends or no claims are left.
func (a *speaker) serve(ctx context.Context) error {
	conn, err := a.open()
	if conn == nil {
		return err
	}
	handle := func(p link.ARP) error {
		a.receive(p, conn.MAC)
		return nil
	}
	var failure error // of the last step
	for {
		err := conn.Receive(ctx, vip.Interval, handle)
		switch {
		case ctx.Err() != nil:
			return a.shut(false)
		case err != nil:
			return errors.Join(failure, err, a.shut(true))
		case failure != nil:
			// Return after Receive, so that the answers to the failed step's probes are read before the socket closes.
			return errors.Join(failure, a.shut(false))
		}
		var left bool
		left, failure = a.step(ctx)
		if !left {
			return errors.Join(failure, a.shut(false))
		}
	}
}

// step advances each claim and probes the peers. It reports whether any claims are left.
func (a *speaker) step(ctx context.Context) (left bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if up, err := a.links.Connected(a.conn.Link); err != nil || !up {
		return true, errors.Join(err, a.disconnected())
	}
	for ip, c := range a.claims {
		switch c.Step() {
		case vip.Wait:
		case vip.Probe:
			err = errors.Join(err, vip.SendProbe(a.conn, ip, c.Destination()))
		case vip.Acquire:
			a.log.Info("acquiring service address", "address", ip)
			err = errors.Join(err, a.announce(ip))
		case vip.Announce:
			err = errors.Join(err, a.announce(ip))
		}
	}
	a.peers.set(a.targets(a.claims), false)
	a.peers.step(func(node netip.Addr, to link.MAC) {
		err = errors.Join(err, a.conn.Send(link.ARP{Sender: a.node, SenderMAC: a.conn.MAC, Target: node}, to))
	})
	if a.peers.changed {
		err = errors.Join(err, a.commit(ctx))
	}
	return len(a.claims) > 0, err
}

// announce adds an address to its link or renews its lifetime, and broadcasts an announcement.
func (a *speaker) announce(ip netip.Addr) error {
	if err := a.links.Addresses.Add(a.onLink(ip)); err != nil {
		*a.claims[ip] = vip.Claim{Rank: a.claims[ip].Rank}
		return err
	}
	return vip.SendAnnouncement(a.conn, ip)
}

// disconnected releases all addresses.
func (a *speaker) disconnected() (err error) {
	for ip, c := range a.claims {
		if c.Disconnected() {
			a.log.Info("releasing service address: link is down", "address", ip)
			err = errors.Join(err, a.links.Addresses.Delete(a.onLink(ip)))
		}
	}
	return err
}

// receive handles another machine's packet.
func (a *speaker) receive(p link.ARP, own link.MAC) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if p.SenderMAC == own {
		return
	}
	if c := a.claims[p.Target]; c != nil && !p.Reply && p.Sender.IsUnspecified() {
		c.Asked(p.SenderMAC)
	}
	a.peers.answered(p.Sender, p.SenderMAC)
	c := a.claims[p.Sender]
	if c == nil {
		return
	}
	before := c.Holder
	lost := c.Answered(p.SenderMAC, own)
	if c.Holder != before {
		a.log.Info("another machine holds service address", "address", p.Sender, "mac", p.SenderMAC)
	}
	if lost {
		if err := a.links.Addresses.Delete(a.onLink(p.Sender)); err != nil {
			a.log.Error("release service address failed", "err", err)
		}
	}
}
