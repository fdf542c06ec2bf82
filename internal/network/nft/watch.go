package nft

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// rest is how long Watch waits after a change, because a tool that changes a table usually makes
// many changes.
const rest = 300 * time.Millisecond

// TableID identifies a table.
type TableID struct {
	Family Family
	Name   string
}

// ForeignTables stands, in Watch, for the chains and rules in all tables of other programs.
func ForeignTables() TableID { return TableID{Name: "*"} }

// watched records the changes that other programs made.
type watched struct {
	mu sync.Mutex
	// ports has the netlink addresses of the Conn's last two sockets. The kernel reports the
	// sender of each change.
	ports    []uint32
	modified map[TableID]bool
}

// addPort registers a socket of the Conn, whose changes are not reported.
func (w *watched) addPort(sock *netlink.Conn) error {
	raw, err := sock.SyscallConn()
	if err != nil {
		return fmt.Errorf("get netlink socket address: %w", err)
	}
	var at unix.Sockaddr
	if cerr := raw.Control(func(fd uintptr) { at, err = unix.Getsockname(int(fd)) }); cerr != nil || err != nil {
		return fmt.Errorf("get netlink socket address: %w", errors.Join(cerr, err))
	}
	nl, ok := at.(*unix.SockaddrNetlink)
	if !ok {
		return fmt.Errorf("address of netlink socket is a %T", at)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ports = append(w.ports[max(0, len(w.ports)-1):], nl.Pid)
	return nil
}

func (w *watched) clearModified(family Family, table string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.modified, TableID{family, table})
}

func (w *watched) isModified(family Family, table string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.modified[TableID{family, table}]
}

// see records a change that another program has made to one of the tables.
func (w *watched) see(m netlink.Message, tables []TableID) bool {
	id := changedTable(m)
	// The later types of messages are about sets, which programs such as CrowdSec change all the time.
	if !slices.Contains(tables, id) && isForeign(id.Name) && m.Header.Type&0xff <= unix.NFT_MSG_DELRULE {
		id = ForeignTables()
	}
	if !slices.Contains(tables, id) {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(w.ports, m.Header.PID) {
		return false
	}
	w.markLocked(id)
	return true
}

// lost records that other programs may have changed any of the tables.
func (w *watched) lost(tables []TableID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range tables {
		w.markLocked(id)
	}
}

func (w *watched) markLocked(id TableID) {
	if w.modified == nil {
		w.modified = map[TableID]bool{}
	}
	w.modified[id] = true
}

// changedTable returns the table that a notification concerns. The table's name is the first
// attribute of every kind of object in a table.
func changedTable(m netlink.Message) (id TableID) {
	const header = 4 // struct nfgenmsg
	if m.Header.Type>>8 != unix.NFNL_SUBSYS_NFTABLES || m.Header.Type&0xff == unix.NFT_MSG_NEWGEN || len(m.Data) < header {
		return id
	}
	ad, err := netlink.NewAttributeDecoder(m.Data[header:])
	if err != nil {
		return id
	}
	for ad.Next() {
		if ad.Type() == unix.NFTA_TABLE_NAME {
			return TableID{Family(m.Data[0]), ad.String()}
		}
	}
	return id
}

// Watch runs until ctx ends and calls changed after another program has changed one of the tables.
// From then on Intact reports false until that table is replaced.
func (c *Conn) Watch(ctx context.Context, changed func(), tables ...TableID) error {
	ns, err := os.OpenFile(c.path(), os.O_RDONLY, 0)
	if err != nil {
		return fmt.Errorf("open network namespace: %w", err)
	}
	defer ns.Close()
	sock, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(ns.Fd()), Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)})
	if err != nil {
		return fmt.Errorf("subscribe to changes of nftables: %w", err)
	}
	defer sock.Close()
	if err := sock.SetReadBuffer(receiveBuffer); err != nil {
		return fmt.Errorf("subscribe to changes of nftables: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = sock.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	// Only the calls rest. If the reader did, the changes of a firewall would queue up before a change of Wherry's tables.
	pending := wake.New()
	group, receiving := errgroup.WithContext(ctx)
	group.Go(func() error { return c.watched.receive(ctx, sock, tables, pending) })
	for wake.Wait(receiving, pending, nil) {
		changed()
		wake.Sleep(receiving, rest)
	}
	return group.Wait()
}

// receive records and signals the changes of the tables until ctx ends.
func (w *watched) receive(ctx context.Context, sock *netlink.Conn, tables []TableID, changed wake.Signal) error {
	for {
		messages, err := sock.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, syscall.ENOBUFS): // changes were lost
			w.lost(tables)
			changed.Send()
			continue
		case err != nil:
			return fmt.Errorf("wait for changes of nftables: %w", err)
		}
		for _, m := range messages {
			if w.see(m, tables) {
				changed.Send()
			}
		}
	}
}
