package vip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
)

const (
	// lifetime is how long the address outlives a holder that was killed.
	lifetime = 4 * time.Second
	// renewal is the interval at which the holder renews the lifetime.
	renewal = time.Second
)

// Config describes one candidate for an address.
type Config struct {
	// NetNS is the path of the network namespace; "" is the caller's own.
	NetNS string
	// Own is the machine's own address. IP must be another address of the same network.
	Own, IP netip.Addr
	// Rank is as in [Claim].
	Rank int
	// Ready reports whether the machine may hold the address now. It must not block.
	Ready func() bool
	Log   *slog.Logger
}

// Hold competes for an address until ctx ends or an error occurs, and then releases the address. Unlike the address of a
// service, the address reaches the programs of the host.
func Hold(ctx context.Context, cfg Config) (err error) {
	links, err := link.Open(cfg.NetNS)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, links.Close()) }()
	if err := checkNetwork(links, cfg); err != nil {
		return err
	}
	conn, err := links.ListenARP(cfg.Own)
	if err != nil {
		return err
	}
	h := &holder{Config: cfg, links: links, conn: conn, claim: Claim{Rank: cfg.Rank}}
	h.address = OnLink(cfg.IP, conn.Link, link.APILabel, lifetime)
	defer func() { err = errors.Join(err, h.yield(), conn.Close()) }()
	for {
		err := conn.Receive(ctx, Interval, h.receive)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if err := h.step(); err != nil {
			return err
		}
	}
}

// checkNetwork returns an error if the address belongs to the machine itself, or to another network.
func checkNetwork(links *link.Handle, cfg Config) error {
	list, err := links.Addresses.List()
	if err != nil {
		return err
	}
	uplink := 0
	for _, a := range list {
		if a.Prefix.Addr() == cfg.IP && a.Label != link.APILabel {
			return fmt.Errorf("%s is already an address of this machine: choose a free address", cfg.IP)
		} else if a.Prefix.Addr() == cfg.Own {
			uplink = a.Link
		}
	}
	for _, a := range list {
		if a.Link != uplink {
			continue
		}
		// DHCPv6 assigns addresses without their network, which is then taken to be a /64.
		inAssumedNetwork := a.Prefix.Bits() == 128 && netip.PrefixFrom(cfg.Own, 64).Contains(cfg.IP)
		if a.Prefix.Contains(cfg.IP) || inAssumedNetwork {
			return nil
		}
	}
	return fmt.Errorf("%s is not in the network of this machine's address %s: choose a free address of that network", cfg.IP, cfg.Own)
}

// holder is the state of Hold.
type holder struct {
	Config
	links   *link.Handle
	conn    *link.ARPConn
	address link.Address
	claim   Claim
	renewed time.Time
}

func (h *holder) step() error {
	if up, err := h.links.Connected(h.conn.Link); err != nil || !up {
		if h.claim.Disconnected() {
			return errors.Join(err, h.release("the link is down"))
		}
		return err
	}
	if !h.Ready() {
		return h.yield()
	}
	action := h.claim.Step()
	if action == Probe {
		return SendProbe(h.conn, h.IP, h.claim.Destination())
	} else if action == Acquire {
		h.Log.Info("acquiring virtual address", "address", h.IP)
	}
	if action == Acquire || time.Since(h.renewed) >= renewal {
		if err := h.links.Addresses.Add(h.address); err != nil {
			return err
		}
		h.renewed = time.Now()
	}
	if action == Wait {
		return nil
	}
	return SendAnnouncement(h.conn, h.IP)
}

func (h *holder) receive(p link.ARP) error {
	if p.SenderMAC == h.conn.MAC {
		return nil
	}
	if p.Target == h.IP && !p.Reply && p.Sender.IsUnspecified() {
		h.claim.Asked(p.SenderMAC)
	}
	if p.Sender == h.IP && h.claim.Answered(p.SenderMAC, h.conn.MAC) {
		return h.release("the machine " + p.SenderMAC.String() + " has claimed it")
	}
	return nil
}

// yield releases the address if this machine holds it. The probe lets another machine take over at once.
func (h *holder) yield() error {
	if !h.claim.Held {
		return nil
	}
	h.claim = Claim{Rank: h.Rank}
	return errors.Join(h.release("this machine is not ready"), SendProbe(h.conn, h.IP, link.Broadcast))
}

func (h *holder) release(reason string) error {
	h.Log.Info("releasing virtual address", "address", h.IP, "reason", reason)
	return h.links.Addresses.Delete(h.address)
}
