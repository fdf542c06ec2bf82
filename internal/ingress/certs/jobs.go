package certs

import (
	"context"
	"errors"
	"maps"
	"sync"
)

// job is an order that runs in this process. Its goroutine sets cert, err and cancelled, and then closes done.
type job struct {
	failure failure // the ledger's entry for the order
	cancel  func()
	done    chan struct{}

	cert      *certificate
	err       error
	cancelled bool
}

// start runs an order that the ledger has recorded. collect or close joins it.
func (o *orderer) start(ctx context.Context, name string, f failure) {
	if len(o.running) == 0 {
		var wg sync.WaitGroup
		stop := make(chan struct{})
		wg.Go(func() { o.heartbeat(ctx, stop) })
		o.stopHeartbeat = func() {
			close(stop)
			wg.Wait()
		}
	}
	ordering, cancel := context.WithCancel(ctx)
	j := &job{failure: f, cancel: cancel, done: make(chan struct{})}
	o.running[name] = j
	client := o.client
	go func() {
		defer cancel()
		j.cert, j.err = client.obtain(ordering, name)
		j.cancelled = ordering.Err() != nil
		close(j.done)
		o.changed.Send()
	}()
}

// collect serves the certificates of the orders that have ended, and reports the failures. It needs no control plane.
func (o *orderer) collect(ctx context.Context, w *wanted) {
	for name, j := range o.running {
		select {
		case <-j.done:
		default:
			continue
		}
		delete(o.running, name)
		if j.err == nil {
			all := maps.Clone(o.all())
			j.cert.Unstored = true
			all[j.cert.Secret.Name] = j.cert
			o.setAll(all)
			o.Log.Info("certificate issued", "name", name, "expires", j.cert.expires)
		} else if !j.cancelled && hasKey(w.acme, name) {
			o.problems[name] = problem{j.failure.At, j.err.Error()}
			o.warnOfFailure(ctx, w, name, o.problems[name], j.failure.retryAt(o.retry))
		}
		if len(o.running) == 0 {
			o.stopHeartbeat()
		}
	}
}

// hasEnded reports whether the ledger has an order that is not running here.
func (o *orderer) hasEnded(l ledger) bool {
	for name := range l.Running {
		if !hasKey(o.running, name) {
			return true
		}
	}
	return false
}

// recordEnds ends the ledger's orders that are not running here. The new certificates must be stored already, so that no
// other replica orders them again.
func (o *orderer) recordEnds(l *ledger, w *wanted) {
	for name, p := range l.Running {
		if hasKey(o.running, name) {
			continue
		}
		c := o.certificate(name)
		l.end(name, w, c != nil)
		if c.isCurrent(w, p.At) { // otherwise the server's dates would cause a loop of orders
			delete(l.Failures, name)
		}
	}
}

// abort cancels the running orders, and waits for their end.
func (o *orderer) abort() {
	for _, j := range o.running {
		j.cancel()
	}
	for _, j := range o.running {
		<-j.done
	}
}

// close ends the orders after ctx has ended, stores their results, and releases the lock.
func (o *orderer) close(ctx context.Context) {
	o.abort()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
	defer cancel()
	_, w := o.current()
	o.collect(ctx, w)
	if !o.mayHold {
		return
	}
	err := o.storeNew(ctx, w)
	if err == nil {
		err = o.holding(ctx, func(l *ledger) {
			o.recordEnds(l, w)
			l.releaseIfIdle()
		})
	}
	if err != nil && !errors.Is(err, errLockLost) {
		o.Log.Warn("release lock failed", "err", err)
	}
}
