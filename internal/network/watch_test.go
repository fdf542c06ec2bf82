package network

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestLostRoutesAreReported does what network managers do: they delete the routes of other programs, and reconnect links.
func TestLostRoutesAreReported(t *testing.T) {
	for name, disturb := range map[string]func(*link.Handle) error{
		"deleted": func(h *link.Handle) error {
			routes, err := h.Routes.List(protocol)
			for _, r := range routes {
				err = errors.Join(err, h.Routes.Delete(r))
			}
			return err
		},
		"reconnected": func(h *link.Handle) error { return errors.Join(h.SetDown("eth0"), h.SetUp("eth0")) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			ns := l.host("h1", "10.0.0.1/24")
			n := l.node(ns)
			watching, reported := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- n.Watch(watching, reported) }()
			for begun := time.Now(); watching.Err() == nil; time.Sleep(20 * time.Millisecond) { // until Watch has begun
				if time.Since(begun) > time.Minute {
					t.Error("Watch reports nothing")
					reported()
				}
				l.apply(n, config(1, 2))
				l.in(ns, disturb)
			}
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
}

// TestAddressComesBack removes the node's address for a moment, as a network manager does that reconnects a link.
func TestAddressComesBack(t *testing.T) {
	l := newLab(t)
	ns := l.host("h1", "10.0.0.1/24")
	n := l.node(ns)
	l.apply(n, config(1, 2))
	l.attach(n, "a")
	var before, after []link.Route
	l.in(ns, func(h *link.Handle) error {
		eth, _, err := h.Find("eth0")
		if err != nil {
			return err
		}
		own := link.Address{Link: eth.Index, Prefix: prefix("10.0.0.1/24")}
		before, err = h.Routes.List(protocol)
		return errors.Join(err, h.Addresses.Delete(own), h.Addresses.Add(own))
	})
	l.apply(n, config(1, 2))
	l.in(ns, func(h *link.Handle) (err error) {
		after, err = h.Routes.List(protocol)
		return err
	})
	if !slices.Equal(after, before) {
		t.Errorf("the routes were\n%v\nand are\n%v", before, after)
	}
}

// A firewall that loads its rules one by one must not delay the repair of Wherry's rules.
func TestWatchKeepsUpWithAFirewall(t *testing.T) {
	l := newLab(t)
	ns := l.host("h1", "10.0.0.1/24")
	n := l.node(ns)
	l.apply(n, config(1, 2))
	var noticed atomic.Bool
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		if err := n.Watch(t.Context(), func() { noticed.Store(true) }); err != nil {
			t.Error(err)
		}
	})
	l.script(ns, "nft add table ip other; nft add chain ip other bans")
	testkit.Eventually(t, time.Minute, func() error {
		l.script(ns, "nft add rule ip other bans drop")
		if !noticed.Load() {
			return errors.New("the watch has not begun")
		}
		return nil
	})
	const chain = " chain ip " + tableName + " from-pods"
	l.script(ns, "for i in $(seq 250); do nft add rule ip other bans drop; done; nft flush"+chain)
	testkit.Eventually(t, time.Minute, func() error {
		l.apply(n, config(1, 2))
		if !strings.Contains(l.script(ns, "nft list"+chain), "drop") {
			return errors.New("the rules are not repaired")
		}
		return nil
	})
}
