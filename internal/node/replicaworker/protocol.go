package replicaworker

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// protocolState is the node's part in the protocol of one volume. It stores each part for as long as replication.Worker demands,
// and asks the control plane for changes. Only the worker's goroutine uses it.
type protocolState struct {
	cfg          *Config
	handle, name string
	log          *slog.Logger
	// publish shows a new record or session to the rest of the node.
	publish func(change func(*status))

	session  session
	stored   storedRecord
	loaded   bool                     // stored has been read
	received *corev1.PersistentVolume // the last version whose record has been stored
	memory   replication.Memory
	patience backoff.Backoff // the time limits of calls
	joins    backoff.Backoff // paces the Joins that do not lead to InSync
	nextJoin time.Time
}

// value returns the state as the pure functions see it.
func (p *protocolState) value() replication.Worker {
	return replication.Worker{Node: p.cfg.Node, Record: p.stored.Record, Session: p.session.Session, Memory: p.memory}
}

// current reports whether the assignment has a verified record from the control plane that is not older than the stored record.
// Only then may the worker rely on the volume's other fields.
func (p *protocolState) current(in input) bool {
	verified := in.synced && in.replicated && in.replication.Unverified == 0
	return verified && in.replication.Epoch >= p.stored.Record.Epoch
}

// transact stores the state before and after an action.
func (p *protocolState) transact(a replication.Action, do func() error) error {
	if err := p.become(p.value().Begin(a, rand.Text())); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	p.log.Info("took a step with a replicated volume", "step", a.Op, "change", a.Change, "epoch", p.stored.Record.Epoch)
	return p.become(p.value().Finish(a))
}

// become stores a result of the pure functions. After an error, the state is as it was.
func (p *protocolState) become(next replication.Worker) error {
	if next.Record != p.stored.Record {
		if err := p.storeRecord(p.stored.ID, next.Record); err != nil {
			return err
		}
	}
	changed := p.session
	changed.Session = next.Session
	if err := p.storeSession(changed); err != nil {
		return err
	}
	p.memory = next.Memory
	return nil
}

func (p *protocolState) storeRecord(id string, record replicas.Record) error {
	stored, err := p.stored.replace(p.cfg.Disk.RecordFile(p.handle), id, record)
	if err != nil {
		return err
	}
	p.stored = stored
	p.publish(func(st *status) { st.stored = stored })
	return nil
}

// restart stores the record of a new replication. The permits of the former replication end.
func (p *protocolState) restart(r claims.Replication) error {
	p.memory = replication.Memory{}
	return p.storeRecord(r.ID, r.Record)
}

func (p *protocolState) storeSession(next session) error {
	if next == p.session {
		return nil
	}
	if err := next.store(sessionDir(p.cfg.RunDir, p.handle)); err != nil {
		return fmt.Errorf("store the session: %w", err)
	}
	p.session = next
	p.publish(func(st *status) { st.session = next })
	return nil
}

// receive stores the record of the assignment.
func (p *protocolState) receive(ctx context.Context, in input) error {
	if !in.replicated || in.volume == p.received || claims.Abandoned(in.volume) {
		return nil
	}
	if !p.loaded {
		if err := p.cfg.Disk.Ready(); err != nil { // or the record would seem to be missing
			return err
		}
		stored, err := loadRecord(p.cfg.Disk.RecordFile(p.handle))
		if err != nil {
			return err
		}
		p.stored = stored
		p.loaded = true
		p.publish(func(st *status) { st.stored = stored })
	}
	if err := p.refuseOlderDisk(ctx, in); err != nil {
		return err
	}
	if err := p.accept(in.replication); err != nil {
		return err
	}
	p.received = in.volume
	return nil
}

// accept stores a record from the assignment or from an answer. A verified record with another ID needs the goal adopt.
func (p *protocolState) accept(r claims.Replication) error {
	if r.ID != p.stored.ID && r.Unverified == 0 {
		return nil
	}
	return p.become(p.value().Receive(r.Record))
}

// call asks the control plane for a change, and stores the record in the answer.
func (p *protocolState) call(ctx context.Context, kind replicas.Kind) error {
	ctx, cancel := context.WithTimeout(ctx, p.patience.Next())
	defer cancel()
	answer, err := p.cfg.ControlPlane.ChangeReplica(ctx, p.name, p.stored.ID, p.value().Request(kind))
	if ctx.Err() == nil {
		p.patience.Reset()
	}
	if answer.ID != "" {
		if err := p.accept(answer); err != nil {
			return err
		}
	}
	if err != nil {
		return waitFor("the control plane has not confirmed %s: %w", kind, err)
	}
	if kind == replicas.Join {
		p.nextJoin = time.Now().Add(p.joins.Next())
	}
	return nil
}

// endJoin commits Start, Alone, Reject or Leave for a reason outside the protocol, so the answer permits nothing.
func (p *protocolState) endJoin(ctx context.Context, kind replicas.Kind) error {
	p.memory.Permit = replication.NoPermit
	return p.call(ctx, kind)
}
