package alerts

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/report"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// SendTimeout limits the delivery of a message.
	SendTimeout = 10 * time.Second
	// StopTimeout is how long a former leader may take to finish its deliveries. A new leader waits as long.
	StopTimeout    = SendTimeout + 5*time.Second
	heartbeatEvery = time.Minute
	// maxGap is the longest delay between two attempts, and between two messages of a storm.
	maxGap = 15 * time.Minute
)

// Sender sends the alerts.
type Sender struct {
	Store store.Store
	// Find returns the current problems, and how long the search took.
	Find func(context.Context) (*problems.Report, time.Duration, error)
	// Dial connects to a receiver.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Log  *slog.Logger
}

// term is the state of one leader.
type term struct {
	Sender
	mu    sync.Mutex // guards state and saved during the deliveries
	state State
	saved []byte
	paces map[string]*pace
}

// pace says when a receiver may get its next message. The gap grows with each attempt that follows its predecessor closely.
type pace struct {
	last     time.Time
	attempts int
}

// receivers returns the Secrets of the receivers, by name.
func receivers(snap *store.Snapshot) map[string]*corev1.Secret {
	out := map[string]*corev1.Secret{}
	for r := range snap.Raw().Scan("secrets", metav1.NamespaceSystem, api.Key{}) {
		if r.Index.Labels[report.ReceiverLabel] != "" {
			secret, _ := snap.Lookup(r.Key).(*corev1.Secret)
			out[r.Name] = cmp.Or(secret, &corev1.Secret{}) // an unreadable receiver fails
		}
	}
	return out
}

// Run sends alerts until ctx ends. Call it only on the leader. Without receivers it does nothing.
func (s Sender) Run(ctx context.Context) error {
	t := &term{Sender: s, paces: map[string]*pace{}}
	for wait := StopTimeout; wake.Sleep(ctx, wait); {
		var err error
		if wait, err = t.step(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("check for alerts failed", "err", err)
		}
	}
	return nil
}

// step looks for problems and sends what is due. It returns the time until the next step.
func (t *term) step(ctx context.Context) (time.Duration, error) {
	snap, err := t.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err == nil && t.saved == nil {
		err = t.load(snap)
	}
	if err != nil {
		return SendTimeout, err
	}
	all, grace := receivers(snap), settings.Read(snap).AlertGracePeriod
	maps.DeleteFunc(t.state.Sent, func(name string, _ int) bool { return all[name] == nil })
	maps.DeleteFunc(t.state.Failures, func(name string, _ problems.Failure) bool { return all[name] == nil })
	for name, secret := range all {
		if _, known := t.state.Sent[name]; !known && secret.Labels[report.ReceiverLabel] != report.Heartbeat {
			t.state.Sent[name] = t.state.Count
		}
	}
	wait := min(grace/5, 20*time.Second)
	if len(t.state.Sent) == 0 {
		clear(t.state.Problems)
	} else if r, took, err := t.Find(ctx); err != nil || r.NoLeader || ctx.Err() != nil {
		return wait, err
	} else {
		t.state.observe(r, grace, time.Now().Round(0))
		wait = max(wait, min(1000*took, heartbeatEvery, grace)) // a thousandth of a processor
	}
	t.save(ctx, func() {})
	if len(all) == 0 {
		return time.Second, t.awaitSecrets(ctx, snap)
	}
	var sending sync.WaitGroup
	for name, secret := range all {
		t.paces[name] = cmp.Or(t.paces[name], &pace{})
		p := t.paces[name]
		sending.Go(func() { t.serve(ctx, name, secret, p, grace) })
	}
	sending.Wait()
	return wait, nil
}

func (t *term) load(snap *store.Snapshot) error {
	stored, _, err := record.Read[json.RawMessage](snap, Key)
	t.state = State{Problems: map[string]*tracked{}, Sent: map[string]int{}, Failures: map[string]problems.Failure{}}
	if err == nil && stored != nil {
		err = json.Unmarshal(stored, &t.state)
	}
	if err == nil {
		t.saved, err = json.Marshal(t.state)
	}
	return err
}

func (t *term) awaitSecrets(ctx context.Context, since *store.Snapshot) error {
	w, err := t.Store.Watch(ctx, store.Filter{Resource: "secrets", Namespace: metav1.NamespaceSystem}, since.Revision())
	if err == nil {
		defer w.Stop()
		_, _, err = w.Next(ctx)
	}
	return err
}

// save changes the state, and stores it if it differs. The alerts go on after a failure, which may be the very problem to report.
func (t *term) save(ctx context.Context, change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	needed := t.state.Count - slices.Min(slices.AppendSeq([]int{t.state.Count}, maps.Values(t.state.Sent)))
	t.state.Changes = t.state.Changes[max(len(t.state.Changes)-needed, 0):]
	text, err := json.Marshal(t.state)
	if bytes.Equal(text, t.saved) {
		return
	}
	write, failed := record.Put(Key, json.RawMessage(text), store.Cond{})
	if err = cmp.Or(err, failed); err == nil {
		_, err = t.Store.Commit(ctx, store.Command{Priority: store.PriorityUpdate, Changes: []store.Change{write}})
	}
	if err != nil {
		t.Log.Warn("store the state of alerts failed", "err", err)
		return
	}
	t.saved = text
}

// serve sends a receiver its message or its heartbeat, if that is due.
func (t *term) serve(ctx context.Context, name string, secret *corev1.Secret, p *pace, grace time.Duration) {
	t.mu.Lock()
	m, gap := &message{}, heartbeatEvery-SendTimeout
	_, listens := t.state.Sent[name]
	if listens {
		m, gap = t.state.pending(name), backoff.Delay(grace/10, maxGap, p.attempts)
	}
	t.mu.Unlock()
	if m == nil || time.Since(p.last) < gap || ctx.Err() != nil {
		return
	}
	if time.Since(p.last) > 2*gap {
		p.attempts = 0
	}
	p.last, p.attempts = time.Now(), p.attempts+1
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopTimeout) // a message that has begun outlasts the leadership
	defer cancel()
	err := t.send(ctx, secret, m)
	t.save(ctx, func() {
		if _, failing := t.state.Failures[name]; err != nil && !failing {
			t.Log.Warn("send an alert failed; retrying", "receiver", name, "err", err)
			t.state.Failures[name] = problems.Failure{Error: err.Error(), Since: time.Now()}
		} else if err == nil {
			if delete(t.state.Failures, name); listens {
				t.state.Sent[name] = t.state.Count
			}
		}
	})
}

// Test sends a message to each receiver, and returns the errors by receiver.
func (s Sender) Test(ctx context.Context, snap *store.Snapshot) map[string]string {
	results := map[string]string{}
	for name, secret := range receivers(snap) {
		results[name] = ""
		if err := s.send(ctx, secret, &message{Title: "Wherry: test", Text: "Alerts reach this receiver.",
			Changes: []Change{}}); err != nil {
			results[name] = err.Error()
		}
	}
	return results
}
