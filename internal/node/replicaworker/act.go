package replicaworker

import (
	"cmp"
	"context"
	"crypto/rand"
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
		return w.beginUnmount(ctx)
	case replication.Call:
		return w.transact(a, func() error { return w.call(ctx, a.Change) })
	}
	return w.delays.attempt(string(a.Op), func() error {
		return w.transact(a, func() error { return w.command(ctx, a.Op) })
	})
}

// transact stores the worker before and after an action.
func (w *worker) transact(a replication.Action, do func() error) error {
	if err := w.become(w.protocol().Begin(a, rand.Text())); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	w.log.Info("took a step with a replicated volume", "step", a.Op, "change", a.Change, "epoch", w.stored.Record.Epoch)
	return w.become(w.protocol().Finish(a))
}

// postpones returns why an action has to wait, or nil. The protocol allows any delay.
//
// A node connects only once for each secret, so it must know its peer's present port. Both Start and Join end the former secret.
// So the ports are right if each node reports its port before these calls, and connects only with a current assignment.
func (w *worker) postpones(ctx context.Context, in input, a replication.Action) error {
	reported := in.replication.Reports[w.set.cfg.Node].Port
	endsSecret := a.Change == replicas.Start || a.Change == replicas.Join
	portReported := reported != 0 && reported == w.session.Link.Port
	knowsPeerPort := w.current(in) && w.session.Link.PeerPort != 0
	switch {
	case endsSecret && !in.synced:
		return waitFor("the node has not reached the control plane, which decides which copy continues")
	case endsSecret && in.replication.Unverified != 0:
		return waitFor("the control plane was restored, and waits for both nodes")
	case endsSecret && !portReported:
		return waitFor("the control plane has not received the node's report yet")
	case a.Change == replicas.Join && time.Now().Before(w.nextJoin):
		return waitFor("the last attempts to get in sync have failed")
	case a.Change == replicas.Join:
		return w.growImage(in)
	case a.Op == replication.Format && w.copy.Complete:
		return w.awaitPrimary(ctx, in)
	case a.Op == replication.Connect && !knowsPeerPort:
		return waitFor("the peer's port is not known yet")
	case a.Op == replication.Connect:
		return w.set.setLinks(ctx)
	}
	return nil
}

// call asks the control plane for a change, and stores the record in the answer.
func (w *worker) call(ctx context.Context, kind replicas.Kind) error {
	ctx, cancel := context.WithTimeout(ctx, w.patience.Next())
	defer cancel()
	answer, err := w.set.cfg.ControlPlane.ChangeReplica(ctx, w.name, w.stored.ID, w.protocol().Request(kind))
	if ctx.Err() == nil {
		w.patience.Reset()
	}
	if answer.ID != "" {
		if err := w.accept(answer); err != nil {
			return err
		}
	}
	if err != nil {
		return waitFor("the control plane has not confirmed %s: %w", kind, err)
	}
	if kind == replicas.Join {
		w.nextJoin = time.Now().Add(w.joins.Next())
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
		return w.evict(ctx)
	case replication.Admit:
		return nil // Begin has opened the session
	}
	return fmt.Errorf("unknown operation %q", op)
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
	link := w.session.Link
	return drbd.Peer{
		Local:   netip.AddrPortFrom(replicalink.Address(node), link.Port),
		Remote:  netip.AddrPortFrom(replicalink.Address(link.Peer), link.PeerPort),
		Secret:  w.stored.Record.Secret,
		Discard: w.stored.Record.Primary != node,
	}
}

// updateLink gives an attached device a link to its peer, and takes the link from a detached device. After a restart of noded, the
// link stays as it is until the assignment is current.
func (w *worker) updateLink(ctx context.Context, in input, device drbd.State) error {
	next := w.session
	r := w.stored.Record
	switch {
	case !device.Attached():
		next.Link = replicalink.Volume{}
	case device.Link != drbd.StandAlone && next.Link.Peer != "":
		// Without the link, Disconnect would wait for unsent writes until they time out, and hold up all DRBD commands of the node.
	case w.current(in) && in.replication.ID == w.stored.ID && in.replication.Has(w.set.cfg.Node):
		next.Link = replicalink.Volume{Port: cmp.Or(w.copy.Port, next.Link.Port), Peer: r.Primary}
		if r.Primary == w.set.cfg.Node {
			next.Link.Peer = r.Secondary
		}
		next.Link.PeerPort = in.replication.Reports[next.Link.Peer].Port
	}
	if next == w.session && w.linked {
		return nil
	}
	if err := w.storeSession(next); err != nil {
		return err
	}
	w.linked = w.set.setLinks(ctx) == nil // only Connect needs the link, and reports the error
	return nil
}
