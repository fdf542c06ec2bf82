package certs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	ledgerSecret, ledgerKey = "acme-orders", "state"
	// A namespace may start maxOrders orders per hour, and no order for a new name while maxFailing of its names fail.
	maxOrders  = 30
	maxFailing = 50
	// At most maxRunning orders run at a time, and maxRunningPerNamespace for one namespace. Half of the places are
	// reserved for the namespaces without a running order.
	maxRunning             = 16
	maxRunningPerNamespace = 4
	// week is the period of routing.ACME.WeeklyLimit, and of Let's Encrypt's limit for a registered domain.
	week = 7 * day
)

var errLockLost = errors.New("another replica has taken the lock")

// ledger is the content of ledgerSecret: the lock that a replica holds while it has orders running, and the history that
// limits orders across replicas and restarts.
type ledger struct {
	// Holder identifies the process with the lock. It keeps the lock by counting Heartbeats.
	Holder     string `json:"holder,omitempty"`
	Heartbeats int    `json:"heartbeats,omitempty"`
	// Running has the holder's orders, and Challenges their HTTP-01 challenges. Both are keyed by name.
	Running    map[string]placed    `json:"running,omitempty"`
	Challenges map[string]challenge `json:"challenges,omitempty"`
	// Records has the TXT values that may be in the DNS, the oldest first.
	Records []record `json:"records,omitempty"`
	// Ended counts the orders that have ended. When it changes, the replicas list the certificates.
	Ended int `json:"ended,omitempty"`
	// Failures is keyed by name. An order counts as failed until it succeeds, so a crashing process backs off too.
	Failures map[string]failure `json:"failures"`
	// Hours is keyed by namespace.
	Hours map[string]hour `json:"hours"`
	// Issued has the times, within the last week, at which each namespace got a certificate for a new name.
	Issued map[string][]time.Time `json:"issued,omitempty"`
}

// placed is an order that has begun.
type placed struct {
	Namespace string    `json:"namespace"`
	IsNew     bool      `json:"isNew,omitempty"`
	At        time.Time `json:"at"`
}

type failure struct {
	Count int       `json:"count"`
	At    time.Time `json:"at"`
	// Input is a digest of the options and the source. A change of either ends the back-off.
	Input string `json:"input"`
}

type hour struct {
	Start  time.Time `json:"start"`
	Orders int       `json:"orders"`
}

// decodeLedger takes a damaged ledger for an empty one.
func decodeLedger(secret kube.Secret) (l ledger) {
	if json.Unmarshal(secret.Data[ledgerKey], &l) != nil {
		l = ledger{}
	}
	if l.Failures == nil || l.Hours == nil {
		l.Failures = map[string]failure{}
		l.Hours = map[string]hour{}
	}
	if l.Issued == nil {
		l.Issued = map[string][]time.Time{}
	}
	if l.Running == nil {
		l.Running = map[string]placed{}
	}
	if l.Challenges == nil {
		l.Challenges = map[string]challenge{}
	}
	return l
}

func (l ledger) encode(into *kube.Secret) (err error) {
	into.Data[ledgerKey], err = json.Marshal(l)
	return err
}

// prune removes the entries that no longer apply, or that a wrong clock has written.
func (l ledger) prune(w *wanted, now time.Time) {
	options := digest(w.options)
	maps.DeleteFunc(l.Failures, func(name string, f failure) bool {
		return f.Input != digest(options, w.acme[name]) || wallclock.Ahead(f.At, now)
	})
	maps.DeleteFunc(l.Hours, func(_ string, h hour) bool { return now.Sub(h.Start) >= time.Hour || wallclock.Ahead(h.Start, now) })
	for namespace, times := range l.Issued {
		l.Issued[namespace] = slices.DeleteFunc(times, func(at time.Time) bool { return now.Sub(at) >= week || wallclock.Ahead(at, now) })
	}
	maps.DeleteFunc(l.Issued, func(_ string, times []time.Time) bool { return len(times) == 0 })
}

// order is a name that may be ordered, and the namespace against whose limits the order counts.
type order struct {
	name, namespace string
	isNew           bool // the name has no certificate yet
}

// limit returns the cause and the description of the limit that forbids an order, or two empty strings. failing is the
// result of the method of that name.
func (l ledger) limit(o order, weekly int, failing map[string]int) (cause, text string) {
	switch issued := l.Issued[o.namespace]; {
	case l.Hours[o.namespace].Orders >= maxOrders:
		return "orders", fmt.Sprintf("the namespace has had %d orders in an hour. Wait, or use a wildcard", maxOrders)
	case !o.isNew:
	case weekly > 0 && len(issued) >= weekly:
		return "weekly", fmt.Sprintf("the namespace has had certificates for %d new names in seven days. Wait until %s, use a "+
			"wildcard, or have the setting ingress-acme-weekly-limit raised", weekly, utc(issued[len(issued)-weekly].Add(week)))
	case l.Failures[o.name].Count == 0 && failing[o.namespace] >= maxFailing:
		return "failing", fmt.Sprintf("%d other names of the namespace fail. Correct or remove those names", maxFailing)
	}
	return "", ""
}

// runningIn counts the running orders of a namespace: all, and those for new names.
func (l ledger) runningIn(namespace string) (all, newNames int) {
	for _, p := range l.Running {
		if p.Namespace != namespace {
			continue
		}
		all++
		if p.IsNew {
			newNames++
		}
	}
	return all, newNames
}

// hasRoom reports whether an order may start beside the running ones. Any of them may succeed, so each reserves its place
// within the weekly limit.
func (l ledger) hasRoom(o order, weekly int) bool {
	all, newNames := l.runningIn(o.namespace)
	switch {
	case o.isNew && weekly > 0 && len(l.Issued[o.namespace])+newNames >= weekly:
		return false
	case all == 0:
		return len(l.Running) < maxRunning
	default:
		return all < maxRunningPerNamespace && len(l.Running) < maxRunning/2
	}
}

// orderFor returns the order for a name. It counts against a namespace within its limits, if one asks for the name: a
// namespace at its limit must not keep a shared wildcard from the others.
func (l ledger) orderFor(name string, isNew bool, w *wanted, failing map[string]int) order {
	best := order{name: name, namespace: w.acme[name].Namespace, isNew: isNew}
	for _, namespace := range w.askers[name] {
		o := order{name: name, namespace: namespace, isNew: isNew}
		if cause, _ := l.limit(o, w.options.WeeklyLimit, failing); cause != "" {
			continue
		}
		if l.hasRoom(o, w.options.WeeklyLimit) {
			return o
		}
		best = o
	}
	return best
}

// end records that a running order has ended, and whether the name has a certificate now.
func (l *ledger) end(name string, w *wanted, hasCertificate bool) {
	if p := l.Running[name]; hasCertificate && p.IsNew && w.options.WeeklyLimit > 0 {
		l.Issued[p.Namespace] = append(l.Issued[p.Namespace], p.At.Truncate(time.Second))
		slices.SortFunc(l.Issued[p.Namespace], time.Time.Compare)
	}
	delete(l.Running, name)
	delete(l.Challenges, name)
	l.Ended++
}

// releaseIfIdle releases the lock unless an order is running.
func (l *ledger) releaseIfIdle() {
	if len(l.Running) == 0 {
		l.Holder = ""
		l.Heartbeats = 0
	}
}

// begin records an order.
func (l *ledger) begin(o order, w *wanted, now time.Time) {
	h := l.Hours[o.namespace]
	h.Orders++
	if h.Orders == 1 {
		h.Start = now
	}
	l.Running[o.name] = placed{Namespace: o.namespace, IsNew: o.isNew, At: now}
	l.Hours[o.namespace] = h
	l.Failures[o.name] = failure{l.Failures[o.name].Count + 1, now.Truncate(time.Millisecond), digest(digest(w.options), w.acme[o.name])}
}

// retryAt returns the end of the back-off. The delay grows fourfold, since Let's Encrypt allows five failures per hour.
func (f failure) retryAt(first time.Duration) time.Time {
	return f.At.Add(backoff.Delay(first, day, 2*(f.Count-1)))
}

// failing counts the names of each namespace whose last order has failed.
func (l ledger) failing(names map[string]routing.Source) map[string]int {
	count := map[string]int{}
	for name := range l.Failures {
		count[names[name].Namespace]++
	}
	return count
}

// lockWatch finds out that the holder of the lock is dead. It compares no dates, so wrong clocks do not matter.
type lockWatch struct {
	version string
	since   time.Time
}

// abandoned reports whether every look for the duration of lease has shown the same version.
func (w *lockWatch) abandoned(version string, lease time.Duration) bool {
	if w.version != version {
		*w = lockWatch{version, time.Now()}
	}
	return time.Since(w.since) >= lease
}

// holding changes the ledger, if this process has the lock.
func (o *orderer) holding(ctx context.Context, change func(*ledger)) error {
	o.writing.Lock()
	defer o.writing.Unlock()
	return o.modify(ctx, ledgerSecret, func(secret *kube.Secret) error {
		l := decodeLedger(*secret)
		if l.Holder != o.id {
			return errLockLost
		}
		change(&l)
		return l.encode(secret)
	})
}

// update changes the ledger, and takes the lock if secret, the version that was read, shows another holder or none. It
// reports false if another replica was first.
func (o *orderer) update(ctx context.Context, secret kube.Secret, change func(*ledger)) (bool, error) {
	o.mayHold = true
	var err error
	if l := decodeLedger(secret); l.Holder == o.id {
		err = o.holding(ctx, change) // the running orders and the heartbeat may have written newer versions
	} else {
		l.Holder = o.id
		change(&l)
		if err = l.encode(&secret); err == nil {
			_, err = o.API.PutSecret(ctx, secret)
		}
	}
	if errors.Is(err, kube.ErrConflict) || errors.Is(err, errLockLost) {
		return false, nil
	}
	return err == nil, err
}

// heartbeat keeps the lock until stop is closed. A write is never cancelled by stop, since it could still be applied
// later, and make the release of the lock fail.
func (o *orderer) heartbeat(ctx context.Context, stop <-chan struct{}) {
	for wake.Wait(ctx, stop, time.After(o.lease/6)) {
		select {
		case <-stop:
			return
		default:
		}
		if err := o.holding(ctx, func(l *ledger) { l.Heartbeats++ }); err != nil && ctx.Err() == nil {
			o.Log.Warn("renew lock failed", "err", err)
		}
	}
}
