package testbed

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/network/link"
)

// Renumber changes a host's address, as a new DHCP lease does, and updates every
// host's /etc/hosts. Calling it again restores the previous address. It does not
// change the daemons' configuration, even if that contains the old address.
func (t *Testbed) Renumber(ctx context.Context, host string) error {
	unlock, err := t.locks.lockAll(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	s, err := t.files.readState()
	if err != nil {
		return err
	}
	h, err := s.host(host)
	if err != nil {
		return err
	}
	p, err := t.files.readPower(host)
	if err != nil {
		return err
	}
	if !alive(p) {
		return t.files.offError(host)
	}
	if s.Families == IPv6 || s.Families == DualStack {
		return errors.New("only hosts of a testbed without IPv6 can be renumbered")
	}
	a := h.Address.As4()
	a[2] ^= 16 // a subnet that no role uses
	next := netip.AddrFrom4(a)
	t.progress(fmt.Sprintf("change the address of %s from %s to %s", host, h.Address, next))
	if err := move(filepath.Join("/proc", fmt.Sprint(p.Pid), "ns/net"), h.Address, next); err != nil {
		return fmt.Errorf("change the address of %s: %w", host, err)
	}
	for i := range s.Hosts {
		if s.Hosts[i].Name == host {
			s.Hosts[i].Address = next
		}
	}
	if err := t.files.writeState(s); err != nil {
		return err
	}
	return t.writeHostsFiles(s)
}

// move replaces an address of a host's eth0.
func move(ns string, old, next netip.Addr) error {
	l, err := link.Open(ns)
	if err != nil {
		return err
	}
	defer l.Close()
	eth0, ok, err := l.Find("eth0")
	if err != nil || !ok {
		return errors.Join(errors.New("the host has no eth0"), err)
	}
	// Delete the old address first: the kernel would delete both if they were in
	// the same network, because the newer one would be secondary.
	if err := l.Addresses.Delete(link.Address{Link: eth0.Index, Prefix: onSwitch(old)}); err != nil {
		return err
	}
	return l.Addresses.Add(link.Address{Link: eth0.Index, Prefix: onSwitch(next)})
}
