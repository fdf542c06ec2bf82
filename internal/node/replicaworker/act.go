package replicaworker

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// act carries out an action of the protocol.
func (w *worker) act(ctx context.Context, in input, a replication.Action) error {
	if err := w.postpones(ctx, in, a); err != nil {
		return err
	}
	switch a.Op {
	case replication.Unmount:
		return w.users.beginUnmount(ctx)
	case replication.Call:
		return w.protocol.transact(a, func() error { return w.protocol.call(ctx, a.Change) })
	}
	return w.delays.attempt(string(a.Op), func() error {
		return w.protocol.transact(a, func() error { return w.command(ctx, a.Op) })
	})
}

// postpones returns why an action has to wait, or nil. The protocol allows any delay.
//
// A node connects only once for each secret, so it must know its peer's present port. Both Start and Join end the former secret.
// So the ports are right if each node reports its port before these calls, and connects only with a current assignment.
func (w *worker) postpones(ctx context.Context, in input, a replication.Action) error {
	reported := in.replication.Reports[w.set.cfg.Node].Port
	endsSecret := a.Change == replicas.Start || a.Change == replicas.Join
	portReported := reported != 0 && reported == w.protocol.session.Link.Port
	knowsPeerPort := w.protocol.current(in) && w.protocol.session.Link.PeerPort != 0
	switch {
	case endsSecret && !in.synced:
		return waitFor("the node has not reached the control plane, which decides which copy continues")
	case endsSecret && in.replication.Unverified != 0:
		return waitFor("the control plane was restored, and waits for both nodes")
	case endsSecret && !portReported:
		return waitFor("the control plane has not received the node's report yet")
	case a.Change == replicas.Join && time.Now().Before(w.protocol.nextJoin):
		return waitFor("the last attempts to get in sync have failed")
	case a.Change == replicas.Join:
		return w.replica.growImage(in)
	case a.Op == replication.Format && w.replica.files.Complete:
		return w.replica.awaitPrimary(ctx, in)
	case a.Op == replication.Connect && !knowsPeerPort:
		return waitFor("the peer's port is not known yet")
	case a.Op == replication.Connect:
		return w.set.setLinks(ctx)
	}
	return nil
}

func (w *worker) command(ctx context.Context, op replication.Op) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	switch op {
	case replication.Attach:
		return w.device.Attach(ctx)
	case replication.Detach:
		return w.device.Detach(ctx)
	case replication.Format:
		return w.format(ctx)
	case replication.Connect:
		return w.device.Connect(ctx, w.peer())
	case replication.Disconnect:
		return w.device.Disconnect(ctx)
	case replication.Promote:
		return w.device.Promote(ctx)
	case replication.Demote:
		return w.device.Demote(ctx)
	case replication.Resume:
		return w.device.Resume(ctx)
	case replication.Flush:
		return w.device.Flush(ctx)
	case replication.Evict:
		return w.evictUsers(ctx)
	case replication.Admit:
		return nil // Begin has opened the session
	}
	return fmt.Errorf("unknown operation %q", op)
}

func (w *worker) evictUsers(ctx context.Context) error {
	if err := w.users.evict(ctx); err != nil {
		return err
	}
	w.set.stepDowns.Add(1)
	return nil
}

func (w *worker) format(ctx context.Context) error {
	if err := w.device.Detach(ctx); err != nil {
		return err
	}
	if err := w.device.Format(ctx, false); err != nil {
		return err
	}
	return w.device.Attach(ctx)
}

func (w *worker) peer() drbd.Peer {
	node := w.set.cfg.Node
	link := w.protocol.session.Link
	return drbd.Peer{
		Local:   netip.AddrPortFrom(replicalink.Address(node), link.Port),
		Remote:  netip.AddrPortFrom(replicalink.Address(link.Peer), link.PeerPort),
		Secret:  w.protocol.stored.Record.Secret,
		Discard: w.protocol.stored.Record.Primary != node,
	}
}

// updateLink gives an attached device a link to its peer, and takes the link from a detached device. After a restart of noded, the
// link stays as it is until the assignment is current.
func (w *worker) updateLink(ctx context.Context, in input, device drbd.State) error {
	next := w.protocol.session
	r := w.protocol.stored.Record
	switch {
	case !device.Attached():
		next.Link = replicalink.Volume{}
	case device.Link != drbd.StandAlone && next.Link.Peer != "":
		// Without the link, Disconnect would wait for unsent writes until they time out, and hold up all DRBD commands of the node.
	case w.protocol.current(in) && in.replication.ID == w.protocol.stored.ID && in.replication.Has(w.set.cfg.Node):
		next.Link = replicalink.Volume{Port: cmp.Or(w.replica.files.Port, next.Link.Port), Peer: r.Primary}
		if r.Primary == w.set.cfg.Node {
			next.Link.Peer = r.Secondary
		}
		next.Link.PeerPort = in.replication.Reports[next.Link.Peer].Port
	}
	if next == w.protocol.session && w.linked {
		return nil
	}
	if err := w.protocol.storeSession(next); err != nil {
		return err
	}
	w.linked = w.set.setLinks(ctx) == nil // only Connect needs the link, and reports the error
	return nil
}
