// Package ttl deletes Events that are older than an hour.
package ttl

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("ttl").Allow("delete", "", "events")

const (
	// Life is how long an Event is kept after its last occurrence.
	Life = time.Hour
	// every is the interval of the clean-up.
	every = time.Minute
)

// New returns the controller.
func New(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name: Identity.Name,
		// The controller uses a single key. It is queued at the start, because a
		// cluster always has a namespace.
		Inputs: []reconcile.Input{{Resource: "namespaces", Keys: func(e store.Event, _ *store.Snapshot) []reconcile.Key {
			if e.Old != nil {
				return nil
			}
			return []reconcile.Key{{}}
		}}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
			old, err := expired(s, time.Now())
			if err != nil {
				return 0, err
			}
			return every, reconcile.DeleteAll(ctx, w, old)
		},
	}
}

// expired returns the Events that have expired at now.
func expired(s *store.Snapshot, now time.Time) ([]*api.Record, error) {
	var out []*api.Record
	for r := range s.Scan("events", "", api.Key{}) {
		e, err := store.Decode[*corev1.Event](s, r)
		if err != nil {
			return nil, err
		}
		if now.Sub(last(e, now)) >= Life || wallclock.Ahead(e.CreationTimestamp.Time, now) {
			out = append(out, r)
		}
	}
	return out, nil
}

// last returns the time of an Event's last occurrence. It ignores the dates of a reporter whose clock is ahead.
func last(e *corev1.Event, now time.Time) time.Time {
	t, reported := e.CreationTimestamp.Time, []time.Time{e.LastTimestamp.Time, e.EventTime.Time}
	if e.Series != nil {
		reported = append(reported, e.Series.LastObservedTime.Time)
	}
	for _, other := range reported {
		if other.After(t) && !wallclock.Ahead(other, now) {
			t = other
		}
	}
	return t
}
