package announce

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/vip"
)

// TestSlowStepsTakeNoAddress stalls each step for longer than the interval, while unrelated packets queue up ahead of the
// holder's answer.
func TestSlowStepsTakeNoAddress(t *testing.T) {
	t.Parallel()
	l := newLAN(t, "10.0.0.%d")
	held := l.address(1)
	holder, err := open(t, l.host(t, 1)).ListenARP(held)
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	steps := 0
	stall := func() bool {
		for range 50 {
			if err := vip.SendProbe(holder, l.address(99), link.Broadcast); err != nil {
				t.Error(err)
			}
		}
		time.Sleep(vip.Interval + vip.Interval/10)
		steps++
		if steps > vip.Patience+1 {
			cancel()
		}
		return true
	}
	var log strings.Builder
	cfg := vip.Config{NetNS: l.host(t, 2).Path, Own: l.address(2), IP: held, Ready: stall, Log: slog.New(slog.NewTextHandler(&log, nil))}
	if err := vip.Hold(ctx, cfg); err != nil {
		t.Fatal(err)
	}
	if log.Len() > 0 {
		t.Errorf("the holder answered every probe, but the candidate logged:\n%s", &log)
	}
}

// TestFailingStepsTakeNoAddress fails each step after its probe, so that the speaker reopens its socket each time.
func TestFailingStepsTakeNoAddress(t *testing.T) {
	t.Parallel()
	l := newLAN(t, "10.0.0.%d")
	l.host(t, 1)
	a, err := Open(l.host(t, 2).Path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer a.links.Close()
	cfg := Config{Node: []netip.Addr{l.address(2)}, Addresses: []Address{{IP: l.address(1)}}}
	if err := errors.Join(a.Apply(t.Context(), cfg), a.rules.Close()); err != nil {
		t.Fatal(err)
	}
	s := a.speakers[0]
	s.table = nft.Own(tableName)[0] // each step commits the table anew, on the closed connection
	s.peers.changed = true
	for step := range vip.Patience + 1 {
		if err := s.serve(t.Context()); err == nil {
			t.Fatalf("step %d succeeded, want an error", step)
		}
		if held := a.Held(); len(held) > 0 {
			t.Fatalf("step %d acquired %v, although the holder answered every probe", step, held)
		}
	}
}
