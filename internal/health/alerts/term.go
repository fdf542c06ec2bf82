package alerts

import (
	"bytes"
	"context"
	"encoding/json"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	heartbeatEvery = time.Minute
	week           = 7 * 24 * time.Hour
	// maxGap is the longest delay between two attempts, and between two messages of a storm.
	maxGap = 15 * time.Minute
	// maxInterval is the longest time between two searches that cost little.
	maxInterval = 20 * time.Second
)

// term is the work of one leader: it searches, stores the changes, and delivers them.
type term struct {
	Sender
	paces map[string]*pace

	mu    sync.Mutex // guards state and stored during the deliveries
	state State
	// stored is the state as it was last written, or nil until it has been loaded.
	stored []byte
}

// step looks for problems and sends what is due. It returns the time until the next step.
func (t *term) step(ctx context.Context) (time.Duration, error) {
	snap, err := t.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return SendTimeout, err
	}
	if t.stored == nil {
		if err := t.load(snap); err != nil {
			return SendTimeout, err
		}
	}
	receivers := receiverSecrets(snap)
	t.state.setReceivers(receivers)
	grace := settings.Read(snap).AlertGracePeriod
	wait := min(grace/5, maxInterval)
	if len(t.state.Sent) == 0 { // at most heartbeats are sent
		clear(t.state.Problems)
	} else {
		found, took, err := t.Find(ctx)
		if err != nil || found.NoLeader || ctx.Err() != nil {
			return wait, err
		}
		t.state.observe(found, grace, time.Now().Round(0), func(due []*wherryv1.Problem) { found.CheckRestores(ctx, due, t.Plan) })
		t.addWeeklyNote(snap)
		wait = max(wait, min(1000*took, heartbeatEvery, grace)) // a thousandth of a processor
	}
	t.save(ctx)
	if len(receivers) == 0 {
		return time.Second, t.awaitSecrets(ctx, snap)
	}
	t.deliverAll(ctx, receivers, grace)
	return wait, nil
}

// addWeeklyNote adds the note to the changes, unless the last note is less than a week old.
func (t *term) addWeeklyNote(snap *store.Snapshot) {
	now := time.Now().Round(0)
	if now.Sub(t.state.Noted) < week && !wallclock.Ahead(t.state.Noted, now) {
		return
	}
	note, err := t.Weekly(snap)
	if err != nil {
		t.Log.Warn("compose the weekly note failed", "err", err)
	}
	if note != nil {
		note.Since = now.UTC().Format(time.RFC3339)
		t.state.append("", *note)
		t.state.Noted = now
	}
}

// load continues with the state that the former leader has stored.
func (t *term) load(snap *store.Snapshot) error {
	stored, _, err := record.Read[json.RawMessage](snap, Key)
	if err != nil {
		return err
	}
	t.state = newState()
	if stored != nil {
		if err := json.Unmarshal(stored, &t.state); err != nil {
			return err
		}
	}
	t.stored, err = json.Marshal(t.state)
	return err
}

// save stores the state if it has changed. The alerts go on after a failure, which may be the very problem to
// report.
func (t *term) save(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.saveLocked(ctx); err != nil {
		t.Log.Warn("store the state of alerts failed", "err", err)
	}
}

func (t *term) saveLocked(ctx context.Context) error {
	t.state.dropDelivered()
	text, err := json.Marshal(t.state)
	if err != nil {
		return err
	}
	if bytes.Equal(text, t.stored) {
		return nil
	}
	write, err := record.Put(Key, json.RawMessage(text), store.Cond{})
	if err != nil {
		return err
	}
	command := store.Command{Priority: store.PriorityUpdate, Changes: []store.Change{write}}
	if _, err := t.Store.Commit(ctx, command); err != nil {
		return err
	}
	t.stored = text
	return nil
}

// awaitSecrets waits until a Secret that could be a receiver has changed since a snapshot.
func (t *term) awaitSecrets(ctx context.Context, since *store.Snapshot) error {
	filter := store.Filter{Resource: "secrets", Namespace: metav1.NamespaceSystem}
	w, err := t.Store.Watch(ctx, filter, since.Revision())
	if err != nil {
		return err
	}
	defer w.Stop()
	_, _, err = w.Next(ctx)
	return err
}

// deliverAll sends the receivers what is due, all at once, and waits for the results.
func (t *term) deliverAll(ctx context.Context, receivers map[string]*corev1.Secret, grace time.Duration) {
	var sending sync.WaitGroup
	defer sending.Wait()
	for name, secret := range receivers {
		if t.paces[name] == nil {
			t.paces[name] = &pace{}
		}
		p := t.paces[name]
		m, gap := t.next(name, grace, p.attempts)
		if m == nil || time.Since(p.last) < gap || ctx.Err() != nil {
			continue
		}
		p.attempt(gap)
		sending.Go(func() { t.deliver(ctx, name, secret, m) })
	}
}

// next returns a receiver's next message, or nil, and the time that must have passed since the last attempt.
func (t *term) next(receiver string, grace time.Duration, attempts int) (*message, time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.state.listens(receiver) {
		return &message{}, heartbeatEvery - SendTimeout
	}
	return t.state.pending(receiver), backoff.Delay(grace/10, maxGap, attempts)
}

// deliver sends a message and stores the result. Both outlast the leadership, so that the next leader
// does not repeat the message.
func (t *term) deliver(ctx context.Context, receiver string, secret *corev1.Secret, m *message) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopTimeout)
	defer cancel()
	t.recordResult(receiver, guard.Call(t.Log, func() error { return t.send(ctx, secret, m) }))
	t.save(ctx)
}

func (t *term) recordResult(receiver string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.state.delivered(receiver)
		return
	}
	if _, failing := t.state.Failures[receiver]; !failing {
		t.Log.Warn("send an alert failed; retrying", "receiver", receiver, "err", err)
		t.state.Failures[receiver] = problems.Failure{Error: err.Error(), Since: time.Now()}
	}
}

// pace counts the attempts to reach a receiver that have followed each other closely. The gap before the next
// attempt grows with that number.
type pace struct {
	last     time.Time
	attempts int
}

// attempt records an attempt for which a gap was required.
func (p *pace) attempt(gap time.Duration) {
	if time.Since(p.last) > 2*gap {
		p.attempts = 0
	}
	p.last = time.Now()
	p.attempts++
}
