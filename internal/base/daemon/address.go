package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// addressEvery is the interval at which StayAt checks the machine's addresses.
const addressEvery = 5 * time.Second

// StayAt returns an error when the machine has lost the daemon's address and has a new
// one, for example after a new DHCP lease. The service manager then restarts the
// daemon, which announces the new address. While the machine has no other address,
// StayAt keeps waiting: a cable may be unplugged, or a lease may be being renewed.
func StayAt(ctx context.Context, own netip.Addr, now func() (netip.Addr, error)) error {
	return stayAt(ctx, own, now, net.InterfaceAddrs)
}

func stayAt(ctx context.Context, own netip.Addr, now func() (netip.Addr, error), all func() ([]net.Addr, error)) error {
	look := time.NewTicker(addressEvery)
	defer look.Stop()
	var before netip.Addr // the new address at the previous check
	for {
		if !wake.Wait(ctx, nil, look.C) {
			return nil
		}
		addrs, err := all()
		if err != nil || slices.ContainsFunc(addrs, func(a net.Addr) bool { return is(a, own) }) {
			before = own
			continue
		}
		next, err := now()
		if err != nil || next == own {
			before = own
			continue
		}
		if next == before { // seen twice in a row
			return fmt.Errorf("this machine's address has changed from %s to %s; the daemon must restart", own, next)
		}
		before = next
	}
}

func is(a net.Addr, own netip.Addr) bool {
	p, err := netip.ParsePrefix(a.String())
	return err == nil && p.Addr().Unmap() == own.Unmap()
}
