//go:build linux

package netcheck

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
)

// owners returns the MAC addresses of the other machines that answer for an address by ARP or neighbour
// discovery. It fails unless the address is on the node's Ethernet segment.
func (o origin) owners(ctx context.Context, a netip.Addr) ([]string, error) {
	h, err := link.Open(o.netNS)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	addresses, err := h.Addresses.List()
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(addresses, func(own link.Address) bool {
		return own.Prefix.Contains(a) && slices.Contains(o.addresses, own.Prefix.Addr())
	})
	if i < 0 {
		return nil, errors.New("the address is not on the node's segment")
	}
	links, err := h.Links()
	if err != nil {
		return nil, err
	}
	c, err := h.ListenARP(addresses[i].Prefix.Addr())
	if err != nil {
		return nil, err
	}
	found := map[string]bool{}
	err = solicit(ctx, c, a, o.timeout/3, func(p link.ARP) error {
		// A second link of this machine on the segment answers too.
		own := slices.ContainsFunc(links, func(l link.Link) bool { return bytes.Equal(l.MAC, p.SenderMAC[:]) })
		if p.Reply && p.Sender == a && !own {
			found[p.SenderMAC.String()] = true
		}
		return nil
	})
	return slices.Sorted(maps.Keys(found)), errors.Join(err, c.Close())
}

// solicit asks for an address repeatedly, for the given time, and passes the packets that arrive to handle.
func solicit(ctx context.Context, c *link.ARPConn, a netip.Addr, d time.Duration, handle func(link.ARP) error) error {
	unspecified := netip.PrefixFrom(a, 0).Masked().Addr()
	for range attempts {
		if err := c.Send(link.ARP{Sender: unspecified, SenderMAC: c.MAC, Target: a}, link.Broadcast); err != nil {
			return err
		}
		if err := c.Receive(ctx, d/attempts, handle); err != nil {
			return err
		}
	}
	return nil
}
