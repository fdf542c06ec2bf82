package certs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/ingress/kube"
)

const (
	orderTimeout = 10 * time.Minute
	// cleanUpTimeout limits the steps that must follow an order even when the process is asked to end.
	cleanUpTimeout = 15 * time.Second
)

// orderer keeps the certificates of the ACME server. Only its loop uses the fields after writing.
type orderer struct {
	*Store
	id           string
	changed      wake.Signal
	loaded       latch
	certificates atomic.Pointer[map[string]*certificate]
	writing      sync.Mutex // orders this process's writes to the ledger

	events   reporter
	started  time.Time
	unsaved  bool
	listed   time.Time
	ended    int // ledger.Ended at that time
	watch    lockWatch
	client   *client
	problems map[string]problem // of the failed orders of this process
}

type problem struct {
	at   time.Time // failure.At
	text string
}

func newOrderer(s *Store) *orderer {
	o := &orderer{
		Store: s, id: rand.Text(), changed: wake.New(), loaded: newLatch(), events: newReporter(s), started: time.Now(),
		problems: map[string]problem{},
	}
	o.restoreAll()
	return o
}

// sync reads the shared state, and performs at most one order.
func (o *orderer) sync(ctx context.Context, w *wanted) (time.Duration, error) {
	o.events.forgetOthers(w.acme)
	if len(w.acme) == 0 {
		o.client = nil
		if len(o.all()) == 0 {
			return never, nil
		}
	}
	secret, l, err := o.refresh(ctx, w)
	o.loaded.open()
	if err != nil {
		o.watch = lockWatch{} // the holder may have been unable to write, too
		return 0, err
	}
	if len(w.acme) == 0 {
		return day, nil // only to delete the certificates when they have expired
	}
	if o.client == nil || digest(o.client.options) != digest(w.options) {
		o.client = &client{orderer: o, options: w.options}
	}
	if l.Holder != "" && l.Holder != o.id && !o.watch.abandoned(secret.ResourceVersion, o.lease) {
		return o.poll, nil
	}
	now := time.Now()
	due, wait := o.due(ctx, w, decodeLedger(secret), now)
	if len(due) == 0 {
		if l.Holder != "" { // left by a crash or by a failed write
			l.Holder = ""
			l.Challenge = challenge{}
			l.Ended++
			_, err := o.write(ctx, secret, l)
			return o.poll, err
		}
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
	// A replica that died may have stored a certificate without counting it in the ledger.
	if err := o.list(ctx, w); err != nil {
		return 0, err
	}
	due, wait = o.due(ctx, w, l, now)
	if len(due) == 0 {
		return wait, nil
	}
	l.begin(o.id, due[0], w, now)
	if ok, err := o.write(ctx, secret, l); !ok {
		return o.poll, err
	}
	return 0, o.order(ctx, w, due[0], l.Failures[due[0].name], now)
}

// refresh returns the ledger, and brings the certificates up to date with it.
func (o *orderer) refresh(ctx context.Context, w *wanted) (kube.Secret, ledger, error) {
	if err := o.storeNew(ctx, w); err != nil {
		return kube.Secret{}, ledger{}, err
	}
	secret, err := o.read(ctx, ledgerSecret)
	l := decodeLedger(secret)
	if err == nil && (l.Ended != o.ended || time.Since(o.listed) >= o.relist) {
		if err = o.list(ctx, w); err == nil {
			o.ended = l.Ended
			o.listed = time.Now()
		}
	}
	return secret, l, err
}

// write replaces the version of the ledger that was read. It reports false if another replica was first.
func (o *orderer) write(ctx context.Context, secret kube.Secret, l ledger) (bool, error) {
	err := l.encode(&secret)
	if err == nil {
		_, err = o.API.PutSecret(ctx, secret)
	}
	if errors.Is(err, kube.ErrConflict) {
		return false, nil
	}
	return err == nil, err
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
		if c != nil && !c.deleted && string(c.Secret.Data[serverKey]) == w.options.Server && now.Before(c.renewAt) {
			wait = min(wait, c.renewAt.Sub(now))
			continue
		}
		switch retryAt := f.retryAt(o.retry); {
		case strings.HasPrefix(name, "*.") && zoneOf(name, w.options.DNS) == "":
			o.warn(ctx, w, name, "wildcard", "a wildcard needs DNS-01. List its zone under the key zones of the Secret "+providerSecret)
		case now.Before(retryAt):
			wait = min(wait, retryAt.Sub(now))
			if p, ok := o.problems[name]; ok {
				o.warnOfFailure(ctx, w, name, p, retryAt)
			}
		default:
			next := l.orderFor(name, c == nil, w, failing)
			if cause, text := l.limit(next, w.options.WeeklyLimit, failing); cause != "" {
				o.warn(ctx, w, name, cause, text)
			} else {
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
		return []int{l.Hours[next.namespace].Orders, isNew, l.Failures[next.name].Count}
	}
	slices.SortFunc(due, func(a, b order) int { return cmp.Or(slices.Compare(rank(a), rank(b)), cmp.Compare(a.name, b.name)) })
	return due, wait
}

// order obtains and stores a certificate, and releases the lock. f is the ledger's entry for the order.
func (o *orderer) order(ctx context.Context, w *wanted, placed order, f failure, now time.Time) error {
	name := placed.name
	var wg sync.WaitGroup
	stop := make(chan struct{})
	wg.Go(func() { o.heartbeat(ctx, stop) })
	c, err := o.client.obtain(ctx, name)
	close(stop)
	wg.Wait()
	if err == nil {
		all := maps.Clone(o.all())
		c.Unstored = true
		all[c.Secret.Name] = c
		o.setAll(all)
		o.Log.Info("certificate issued", "name", name, "expires", c.expires)
	} else if ctx.Err() == nil {
		o.problems[name] = problem{f.At, err.Error()}
		o.warnOfFailure(ctx, w, name, o.problems[name], f.retryAt(o.retry))
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
	defer cancel()
	if err := o.storeNew(ctx, w); err != nil {
		return err // keep the lock, so that no other replica orders the same certificate
	}
	return o.holding(ctx, func(l *ledger) {
		l.Holder = ""
		l.Heartbeats = 0
		l.Challenge = challenge{}
		l.Ended++
		if c != nil {
			l.succeed(placed, w, now)
		}
		if c != nil && now.Before(c.renewAt) { // otherwise the server's dates would cause a loop of orders
			delete(l.Failures, name)
		}
	})
}

// askForRenewalInfo lets the ACME server move one renewal forward (RFC 9773), as it does before it revokes a certificate.
func (o *orderer) askForRenewalInfo(ctx context.Context, w *wanted) {
	var oldest *certificate
	for name := range w.acme {
		c := o.certificate(name)
		if c != nil && string(c.Secret.Data[serverKey]) == w.options.Server && (oldest == nil || c.asked.Before(oldest.asked)) {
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
	remedy := "Make sure that the name resolves to an address whose port 80 leads to the ingress, or set up DNS-01 in the Secret "
	if zoneOf(name, w.options.DNS) != "" {
		remedy = "Check the Secret "
	}
	o.warn(ctx, w, name, p.at.String(), fmt.Sprintf("%.600s. %s%s. The next order is at %s, or soon after you delete the Secret %s/%s",
		p.text, remedy, providerSecret, utc(retryAt), routing.Namespace, ledgerSecret))
}

func (o *orderer) warn(ctx context.Context, w *wanted, name, cause, text string) {
	served := "A self-signed certificate is served for " + name
	if c := o.certificate(name); c != nil {
		served = fmt.Sprintf("The old certificate for %s, valid until %s, is served", name, utc(c.expires))
	}
	o.events.warn(ctx, w.acme[name], name, cause, served+": "+text+".")
}

func utc(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
