package certs

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	orderTimeout = 10 * time.Minute
	// cleanUpTimeout limits the steps that must follow an order even when the process is asked to end.
	cleanUpTimeout = 15 * time.Second
)

// orderer keeps the certificates of the ACME server. Only its loop uses the fields after registering.
type orderer struct {
	*Store
	id           string
	changed      wake.Signal
	loaded       latch
	certificates atomic.Pointer[map[string]*certificate]
	writing      sync.Mutex    // orders this process's writes to the ledger
	registering  chan struct{} // filled while an order registers the account

	running       map[string]*job // by name
	stopHeartbeat func()          // set while running has jobs
	mayHold       bool            // the ledger may name this process as the holder
	nextSweep     time.Time
	sweptWith     string // a digest of the options of the last sweep that failed

	events      reporter
	started     time.Time
	fileIsStale bool // the node's file lacks a change of certificates
	listed      time.Time
	ended       int // ledger.Ended at that time
	watch       lockWatch
	client      *client
	problems    map[string]problem // of the failed orders of this process
}

type problem struct {
	at   time.Time // failure.At
	text string
}

func newOrderer(s *Store) *orderer {
	o := &orderer{
		Store: s, id: rand.Text(), changed: wake.New(), loaded: newLatch(), events: newReporter(s), started: time.Now(),
		registering: make(chan struct{}, 1), running: map[string]*job{}, problems: map[string]problem{},
	}
	o.restoreAll()
	return o
}

// sync reads the shared state, records the orders that have ended, and starts those that are due.
func (o *orderer) sync(ctx context.Context, w *wanted) (time.Duration, error) {
	o.events.forgetOthers(w.acme)
	o.collect(ctx, w)
	if len(w.acme) == 0 {
		o.client = nil
		if len(o.all()) == 0 && !o.mayHold && w.options.DNS == nil { // with a provider, a crash may have left records
			return never, nil
		}
	}
	secret, l, err := o.refresh(ctx, w)
	o.loaded.open()
	if err != nil {
		o.watch = lockWatch{} // the holder may have been unable to write, too
		return 0, err
	}
	o.mayHold = l.Holder == o.id
	lockedButIdle := l.Holder != "" && len(o.running) == 0
	switch {
	case !o.mayHold && len(o.running) > 0: // another replica may place the same orders
		o.abort()
		return 0, nil
	case !o.mayHold && l.Holder != "" && !o.watch.abandoned(secret.ResourceVersion, o.lease):
		return o.poll, nil
	case o.hasEnded(l) || lockedButIdle || len(o.leftovers(w, l)) > 0:
		return o.tidy(ctx, w, secret)
	case len(w.acme) == 0 && len(l.Records) > 0:
		return o.resweep, nil
	case len(w.acme) == 0:
		return day, nil // only to delete the certificates when they have expired
	}
	if o.client == nil || digest(o.client.options) != digest(w.options) {
		o.client = &client{orderer: o, options: w.options}
	}
	return o.place(ctx, w, secret)
}

// tidy records the end of the ledger's orders that are not running here, deletes the DNS records that orders have left,
// and releases the lock if it can. The orders may be those of a replica that has died.
func (o *orderer) tidy(ctx context.Context, w *wanted, secret kube.Secret) (time.Duration, error) {
	l := decodeLedger(secret)
	if l.Holder != o.id && len(l.Running) > 0 { // the holder may have stored a certificate without counting it in the ledger
		if err := o.list(ctx, w); err != nil {
			return 0, err
		}
	}
	leftovers := o.leftovers(w, l)
	ok, err := o.update(ctx, secret, func(l *ledger) {
		o.recordEnds(l, w)
		if len(leftovers) == 0 {
			l.releaseIfIdle()
		}
	})
	if !ok {
		return o.poll, err
	}
	if len(leftovers) == 0 {
		return 0, nil
	}
	done := o.sweep(ctx, w, leftovers)
	return 0, o.holding(ctx, func(l *ledger) {
		for _, r := range done {
			l.forget(r)
		}
		l.releaseIfIdle()
	})
}

// place starts the orders that are due.
func (o *orderer) place(ctx context.Context, w *wanted, secret kube.Secret) (time.Duration, error) {
	now := time.Now()
	due, wait := o.due(ctx, w, decodeLedger(secret), now)
	if len(due) == 0 {
		o.askForRenewalInfo(ctx, w)
		return wait, nil
	}
	if left := o.settle - time.Since(o.started); left > 0 {
		return left, nil
	}
	// The date of the ACME server decides, so that a wrong clock causes no orders.
	date, err := o.client.date(ctx)
	if err != nil {
		for _, next := range due {
			o.warn(ctx, w, next.name, "unreachable", fmt.Sprintf("the ACME server cannot be reached: %v. Check the connection, "+
				"the node's clock, and the settings ingress-acme-server and ingress-acme-ca", err))
		}
		return 0, err
	}
	if date.Sub(now).Abs() > 5*time.Minute {
		now = date
	}
	// A replica that has lost the lock may have stored a certificate without counting it in the ledger.
	if err := o.list(ctx, w); err != nil {
		return 0, err
	}
	plan := decodeLedger(secret)
	var orders []order
	for due, wait = o.due(ctx, w, plan, now); len(due) > 0; due, wait = o.due(ctx, w, plan, now) {
		plan.begin(due[0], w, now)
		orders = append(orders, due[0])
	}
	if len(orders) == 0 {
		return wait, nil
	}
	ok, err := o.update(ctx, secret, func(l *ledger) {
		l.prune(w, now)
		for _, next := range orders {
			l.begin(next, w, now)
		}
	})
	if !ok {
		return o.poll, err
	}
	for _, next := range orders {
		o.start(ctx, next.name, plan.Failures[next.name])
	}
	return wait, nil
}

// refresh returns the ledger, and brings the certificates up to date with it.
func (o *orderer) refresh(ctx context.Context, w *wanted) (kube.Secret, ledger, error) {
	if err := o.storeNew(ctx, w); err != nil {
		return kube.Secret{}, ledger{}, err
	}
	secret, err := o.read(ctx, ledgerSecret)
	l := decodeLedger(secret)
	listIsStale := l.Ended != o.ended || time.Since(o.listed) >= o.relist
	if err == nil && listIsStale {
		if err = o.list(ctx, w); err == nil {
			o.ended = l.Ended
			o.listed = time.Now()
		}
	}
	return secret, l, err
}

// due prunes l, and returns the orders that may be placed now, the most urgent first, and the time until the next name
// is due. It reports why other names must wait.
func (o *orderer) due(ctx context.Context, w *wanted, l ledger, now time.Time) (due []order, wait time.Duration) {
	l.prune(w, now)
	maps.DeleteFunc(o.problems, func(name string, p problem) bool { return !p.at.Equal(l.Failures[name].At) })
	wait = o.idle
	failing := l.failing(w.acme)
	for name := range w.acme {
		c := o.certificate(name)
		f := l.Failures[name]
		if c.isCurrent(w, now) {
			wait = min(wait, c.renewAt.Sub(now))
			continue
		}
		switch retryAt := f.retryAt(o.retry); {
		case hasKey(l.Running, name):
		case strings.HasPrefix(name, "*.") && !usesDNS01(name, w.options.DNS):
			o.warn(ctx, w, name, "wildcard", "a wildcard needs DNS-01. An administrator must list its domain in the Secret "+providerSecret+
				": under the key domains or, if that key is missing, under zones")
		case now.Before(retryAt):
			wait = min(wait, retryAt.Sub(now))
			if p, ok := o.problems[name]; ok {
				o.warnOfFailure(ctx, w, name, p, retryAt)
			}
		default:
			next := l.orderFor(name, c == nil, w, failing)
			if cause, text := l.limit(next, w.options.WeeklyLimit, failing); cause != "" {
				o.warn(ctx, w, name, cause, text)
			} else if l.hasRoom(next, w.options.WeeklyLimit) {
				due = append(due, next)
			}
		}
	}
	// The namespaces take turns. Within a namespace, renewals come first, and names that keep failing last.
	rank := func(next order) []int {
		isNew := 0
		if next.isNew {
			isNew = 1
		}
		running, _ := l.runningIn(next.namespace)
		return []int{running, l.Hours[next.namespace].Orders, isNew, l.Failures[next.name].Count}
	}
	slices.SortFunc(due, func(a, b order) int { return cmp.Or(slices.Compare(rank(a), rank(b)), cmp.Compare(a.name, b.name)) })
	return due, wait
}

// askForRenewalInfo lets the ACME server move one renewal forward (RFC 9773), as it does before it revokes a certificate.
func (o *orderer) askForRenewalInfo(ctx context.Context, w *wanted) {
	var oldest *certificate
	for name := range w.acme {
		c := o.certificate(name)
		if c == nil || !c.isFrom(w.options.Server) {
			continue
		}
		if oldest == nil || c.asked.Before(oldest.asked) {
			oldest = c
		}
	}
	if oldest == nil || time.Since(oldest.asked) < o.renewalInfo {
		return
	}
	oldest.asked = time.Now()
	if at, err := o.client.renewalTime(ctx, oldest); err != nil {
		o.Log.Warn("ask for renewal information failed", "secret", oldest.Secret.Name, "err", err)
	} else if at.Before(oldest.renewAt) {
		oldest.renewAt = at
	}
}

func (o *orderer) warnOfFailure(ctx context.Context, w *wanted, name string, p problem, retryAt time.Time) {
	o.warn(ctx, w, name, p.at.String(), fmt.Sprintf("%s. The next order is at %s, or soon after you delete the Secret %s/%s",
		p.text, utc(retryAt), routing.Namespace, ledgerSecret))
}

func (o *orderer) warn(ctx context.Context, w *wanted, name, cause, text string) {
	served := "A self-signed certificate is served for " + name
	if c := o.certificate(name); c != nil {
		served = fmt.Sprintf("The old certificate for %s, valid until %s, is served", name, utc(c.expires))
	}
	o.events.warn(ctx, w.acme[name], name, cause, served+": "+text+".")
}

func utc(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
