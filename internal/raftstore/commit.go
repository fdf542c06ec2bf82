package raftstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
	"github.com/wherry-project/wherry/internal/store"
)

// The path of a write: Commit queues a proposal. propose batches proposals into one log entry,
// which the leader appends. Every replica applies the entry. The replica that received the write
// recognizes its own proposal when it applies it, and only then answers the caller. So an answer
// means that the write is durable on a majority and applied here, and it arrives even if the leader
// fails right after the commit.

// writer takes the commands of this replica, and on the leader also the forwarded commands, into the log.
type writer struct {
	id, dir  string
	sealer   store.Sealer
	limits   Limits
	timeouts Timeouts
	life     *lifetime
	lib      *library
	lead     *leaderTracker
	reads    *readIndex
	mem      *store.Mem
	entries  *raftdisk.Log
	metrics  *metrics

	// origin and numbers identify this process's proposals.
	origin  uint64
	numbers atomic.Uint64
	queue   chan *proposal
	places  chan struct{} // holds a token for each batch in flight
	refused atomic.Bool   // whether a full disk has failed a write since takeRefused

	expectedMu sync.Mutex
	expected   map[uint64]*proposal
}

// proposal is a command that is to be appended to the log.
type proposal struct {
	data  []byte
	state atomic.Int32
	// repeatable reports whether it may be proposed twice; see the function repeatable.
	repeatable bool
	// repeated is set once the proposal may already be in the log.
	repeated atomic.Bool
	// ended receives the result, once, if the proposal was made on this replica.
	ended chan result
	// answer is called instead if another member forwarded the proposal.
	answer func(internalv1.ForwardOutcome)
}

// The states of a proposal. The state changes from waiting to sent, and back for a retry. A caller
// that gives up sets the state to dropped. A dropped proposal is never sent again; if it was
// waiting and never repeated, it is certainly not in the log.
const (
	waiting = iota
	sent
	dropped
)

type result struct {
	revision uint64
	err      error
}

// Commit implements store.Writer.
func (s *Store) Commit(ctx context.Context, c store.Command) (uint64, error) {
	return s.writer.commit(ctx, c)
}

// commit proposes a command and waits until this replica has applied it.
func (w *writer) commit(ctx context.Context, c store.Command) (uint64, error) {
	if err := w.life.check(); err != nil {
		return 0, err
	}
	number := w.numbers.Add(1) | priority(c)
	c, err := c.Sealed(w.sealer)
	if err != nil {
		return 0, err
	}
	command, err := c.Encode(w.limits.Mem)
	if err != nil {
		return 0, err
	}
	ctx, cancel := w.timeouts.bounded(ctx)
	defer cancel()
	if err := ctx.Err(); err != nil {
		return 0, notDone(err)
	}
	start := w.metrics.begin()
	p := &proposal{data: newProposal(w.origin, number, command), repeatable: repeatable(c, w.mem.Revision()), ended: make(chan result, 1)}
	w.expect(number, p)
	defer w.forget(number)
	select {
	case w.queue <- p:
	case <-ctx.Done():
		return 0, apierr.New(apierr.ErrTimeout, "too many writes are waiting; nothing was written: %w", ctx.Err())
	case <-w.life.ctx.Done():
		return 0, apierr.Unavailable("%w; nothing was written", raftnet.ErrClosed)
	}
	select {
	case r := <-p.ended:
		w.metrics.committed(start, r.err)
		return r.revision, r.err
	case <-ctx.Done():
		err = ctx.Err()
	case <-w.life.ctx.Done():
		err = raftnet.ErrClosed
	}
	if p.state.Swap(dropped) == waiting && !p.repeated.Load() {
		return 0, notDone(err)
	}
	return 0, unknown(err)
}

// repeatable reports whether a command may appear in the log twice. Only the first occurrence is
// answered, and the second must have no effect:
//   - if the first succeeded: the command changes a key at a given revision, and the key never has
//     that revision again;
//   - if the first failed: none of its conditions can become true later. now is the revision that
//     this replica has reached.
func repeatable(c store.Command, now uint64) bool {
	once := false
	for _, change := range c.Changes {
		if maySucceedLater(change, now) {
			return false
		}
		if change.Op != store.Check && change.If.Revision != 0 {
			once = true // the change takes the key away from the revision that it requires
		}
	}
	return once
}

// maySucceedLater reports whether a change that has failed could succeed when it is applied again.
func maySucceedLater(change store.Change, now uint64) bool {
	on := change.If
	switch {
	case on.Absent:
		return true // the existing key may be deleted
	case on.Revision > now:
		return true // the revision may still come
	case change.Op == store.Add:
		return true // the counter may decrease
	case change.Op == store.Put:
		return false // it has no condition, or requires a revision or UID, which never returns
	default:
		return on.Revision == 0 && on.UID == "" // it only needs the key to exist, and the key may be created
	}
}

func notDone(err error) error {
	return apierr.New(apierr.ErrTimeout, "nothing was written: no leader with a majority of the members accepted the write in time: %w",
		err)
}

func unknown(err error) error {
	return apierr.New(apierr.ErrTimeout, "the write may or may not have been done: no majority of the members confirmed it in time: %w",
		err)
}

func (w *writer) expect(number uint64, p *proposal) {
	w.expectedMu.Lock()
	defer w.expectedMu.Unlock()
	w.expected[number] = p
}

func (w *writer) forget(number uint64) {
	w.expectedMu.Lock()
	defer w.expectedMu.Unlock()
	delete(w.expected, number)
}

// done receives the result of a proposal from the state machine.
func (w *writer) done(origin, number, revision uint64, err error) {
	if origin != w.origin {
		return
	}
	w.expectedMu.Lock()
	p := w.expected[number]
	w.expectedMu.Unlock()
	if p != nil {
		p.end(result{revision, err})
	}
}

// end answers the caller. Only the first call has an effect.
func (p *proposal) end(r result) {
	select {
	case p.ended <- r:
	default:
	}
}

// propose takes proposals off the queue, as many as fit into one entry, and sends them. While all
// slots for batches in flight are taken, the next batch grows.
func (w *writer) propose() {
	var held *proposal // did not fit into the last batch
	for {
		select {
		case w.places <- struct{}{}:
		case <-w.life.ctx.Done():
			return
		}
		first := held
		if first == nil {
			select {
			case first = <-w.queue:
			case <-w.life.ctx.Done():
				return
			}
		}
		var batch []*proposal
		batch, held = w.collect(first)
		if !w.life.spawn(func() {
			w.send(batch)
			<-w.places
		}) {
			return
		}
	}
}

func (w *writer) collect(first *proposal) (batch []*proposal, held *proposal) {
	batch = []*proposal{first}
	size := len(first.data)
	for len(batch) < w.limits.EntryCommands {
		select {
		case p := <-w.queue:
			size += len(p.data)
			if size > w.limits.EntryBytes {
				return batch, p
			}
			batch = append(batch, p)
		default:
			return batch, nil
		}
	}
	return batch, nil
}

// send appends a batch to the log, here or through the leader. It retries until the batch is
// accepted or all callers have given up.
func (w *writer) send(batch []*proposal) {
	for try := 0; ; try++ {
		batch = take(batch)
		if len(batch) == 0 {
			return
		}
		_, changed := w.lead.current()
		if w.lib.leads() {
			batch = w.apply(batch)
		} else {
			batch = w.forwardBatch(refuseForeign(batch))
		}
		for _, p := range batch {
			p.state.CompareAndSwap(sent, waiting) // a dropped proposal stays dropped, and take skips it
		}
		if len(batch) == 0 || !w.life.pause(w.life.ctx, changed, try) {
			return
		}
	}
}

// take marks the proposals whose callers still wait as sent, and returns them.
func take(batch []*proposal) []*proposal {
	taken := batch[:0]
	for _, p := range batch {
		if p.state.CompareAndSwap(waiting, sent) {
			taken = append(taken, p)
		}
	}
	clear(batch[len(taken):])
	return taken
}

// apply proposes a batch as the leader and returns the proposals that may be retried.
func (w *writer) apply(batch []*proposal) (retry []*proposal) {
	if w.entries.Full() {
		batch = w.ration(batch)
		if len(batch) == 0 {
			return nil
		}
	}
	err := w.lib.raft().Apply(newEntry(batch), w.timeouts.Request).Error()
	w.metrics.entry(len(batch))
	switch {
	case err == nil:
		answerForeign(batch, internalv1.ForwardOutcome_FORWARD_OUTCOME_COMMITTED)
		return nil // the state machine has answered the other proposals
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return refuseForeign(batch) // the batch is not in the log
	case errors.Is(err, raftlog.ErrFull): // the batch is not in the log either
		w.refuse(batch)
		return nil
	}
	return w.settle(answerForeign(batch, internalv1.ForwardOutcome_FORWARD_OUTCOME_UNKNOWN), err)
}

// refuse fails a batch because the disk of this replica is full.
func (w *writer) refuse(batch []*proposal) {
	if len(batch) > 0 {
		w.refused.Store(true)
	}
	for _, p := range answerForeign(batch, internalv1.ForwardOutcome_FORWARD_OUTCOME_NO_ROOM) {
		p.end(result{err: diskFull(w.id, w.dir)})
	}
}

// takeRefused reports whether a full disk has failed a write since the last call.
func (w *writer) takeRefused() bool { return w.refused.Swap(false) }

func diskFull(member, where string) error {
	return apierr.Unavailable(
		"insufficient storage: the disk of the leader, member %s (%s), is full; nothing was written; free some space there", member, where)
}

// answerForeign answers forwarded proposals and returns this member's own proposals.
func answerForeign(batch []*proposal, o internalv1.ForwardOutcome) (own []*proposal) {
	for _, p := range batch {
		if p.answer != nil {
			p.answer(o)
		} else {
			own = append(own, p)
		}
	}
	return own
}

func refuseForeign(batch []*proposal) []*proposal {
	return answerForeign(batch, internalv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
}

// settle handles proposals that may or may not be in the log. It returns the repeatable proposals
// for a retry. The remaining proposals wait until this replica has caught up with the next leader.
// A committed proposal has been answered by then; the result of any other is reported as unknown.
func (w *writer) settle(batch []*proposal, cause error) (retry []*proposal) {
	var open []*proposal
	for _, p := range batch {
		if p.repeatable {
			p.repeated.Store(true)
			retry = append(retry, p)
		} else {
			open = append(open, p)
		}
	}
	if len(open) == 0 {
		return retry
	}
	w.life.spawn(func() {
		ctx, cancel := w.timeouts.bounded(w.life.ctx)
		defer cancel()
		if revision, err := w.reads.revision(ctx); err == nil {
			_ = w.mem.Wait(ctx, revision) // on an error, the callers' own deadlines apply
		}
		for _, p := range open {
			p.end(result{err: unknown(cause)})
		}
	})
	return retry
}
