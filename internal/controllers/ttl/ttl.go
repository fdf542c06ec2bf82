// Package ttl deletes Events that are older than an hour, and Warnings after a week.
package ttl

import (
	"cmp"
	"context"
	"slices"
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
	// WarningLife is the same for a Warning, as long as all Warnings together have at most WarningBytes.
	WarningLife = 7 * 24 * time.Hour
	// WarningBytes limits the size of the Warnings that outlast Life.
	WarningBytes = 2 << 20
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

// expired returns the Events that have expired at now. Old Warnings alone cause neither a write nor any decoding, so an idle
// cluster keeps them longer.
func expired(s *store.Snapshot, now time.Time) (out []*api.Record, _ error) {
	var warnings []*api.Record
	size := 0
	for r := range s.Scan("events", "", api.Key{}) {
		if r.Index.Fields.Get("type") == corev1.EventTypeWarning {
			warnings = append(warnings, r)
			size += r.Len()
		} else if age, err := ageOf(s, r, now); err != nil {
			return nil, err
		} else if age >= Life {
			out = append(out, r)
		}
	}
	if len(out) == 0 && size <= WarningBytes {
		return nil, nil
	}
	// Each namespace keeps its newest Warnings, so that a noisy namespace does not displace the Warnings of the others.
	slices.SortStableFunc(warnings, func(a, b *api.Record) int { return cmp.Compare(b.Revision, a.Revision) })
	used := map[string]int{}
	depth := map[*api.Record]int{}
	for _, r := range warnings {
		used[r.Namespace] += r.Len()
		depth[r] = used[r.Namespace]
	}
	slices.SortStableFunc(warnings, func(a, b *api.Record) int { return depth[b] - depth[a] })
	for _, r := range warnings {
		age, err := ageOf(s, r, now)
		if err != nil {
			return nil, err
		}
		crowdedOut := age >= Life && size > WarningBytes
		if age >= WarningLife || crowdedOut {
			out = append(out, r)
		}
		size -= r.Len()
	}
	return out, nil
}

// ageOf returns the time since an Event's last occurrence. An Event that was created with a wrong clock counts as old.
func ageOf(s *store.Snapshot, r *api.Record, now time.Time) (time.Duration, error) {
	e, err := store.Decode[*corev1.Event](s, r)
	if err != nil || wallclock.Ahead(e.CreationTimestamp.Time, now) {
		return WarningLife, err
	}
	return now.Sub(last(e, now)), nil
}

// last returns the time of an Event's last occurrence. It ignores the dates of a reporter whose clock is ahead.
func last(e *corev1.Event, now time.Time) time.Time {
	t := e.CreationTimestamp.Time
	reported := []time.Time{e.LastTimestamp.Time, e.EventTime.Time}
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
