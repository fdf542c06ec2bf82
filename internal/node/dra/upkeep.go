package dra

import (
	"context"
	"errors"
	"maps"
	"time"

	resourcev1 "k8s.io/api/resource/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// wipeAfter is how long a driver may be away before its slices are deleted, as in the kubelet. An update takes less.
	wipeAfter = 30 * time.Second
	// wipeRetry is the delay after a failed deletion, and the deadline of the attempt.
	wipeRetry = 10 * time.Second
)

// Upkeep is the background work for a node's drivers. It deletes the ResourceSlices of drivers that have ended, so that no
// further pod is scheduled to their devices, and it expires health reports.
type Upkeep struct {
	Drivers *Drivers
	// Slices returns the ResourceSlices of this node, and Delete deletes one.
	Slices func() []*resourcev1.ResourceSlice
	Delete func(ctx context.Context, slice *resourcev1.ResourceSlice) error
	// Changed is called when a driver has connected or disconnected, or the health of a device has changed.
	Changed func()
}

// Expect makes the drivers of the present slices count as lost unless they are connected. Call it when the slices are first known
// after a start of noded.
func (u Upkeep) Expect() {
	for _, slice := range u.Slices() {
		u.Drivers.noteState(slice.Spec.Driver)
	}
}

// Run works until ctx ends. It uses no timer while the node has no drivers.
func (u Upkeep) Run(ctx context.Context) {
	for {
		expired, next := u.Drivers.expireHealth(time.Now())
		if expired {
			u.Changed()
		}
		due := u.wipe(ctx)
		wipeIsFirst := !due.IsZero() && due.Before(next)
		if next.IsZero() || wipeIsFirst {
			next = due
		}
		var timer <-chan time.Time
		if !next.IsZero() {
			timer = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return
		case <-timer:
		case <-u.Drivers.changed:
			u.Changed()
		}
	}
}

// wipe deletes the slices of the drivers that have been lost for long enough. It returns when to call it next, or the zero time.
func (u Upkeep) wipe(ctx context.Context) (next time.Time) {
	for driver, since := range u.Drivers.lostDrivers() {
		due := since.Add(wipeAfter)
		if !due.After(time.Now()) {
			err := u.deleteSlices(ctx, driver)
			if err == nil {
				u.Drivers.forgetLost(driver, since)
				continue
			}
			u.Drivers.log.Warn("delete the resource slices of an ended driver failed", "driver", driver, "err", err)
			due = time.Now().Add(wipeRetry)
		}
		if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	return next
}

func (u Upkeep) deleteSlices(ctx context.Context, driver string) error {
	ctx, cancel := context.WithTimeout(ctx, wipeRetry)
	defer cancel()
	var failed error
	for _, slice := range u.Slices() {
		if slice.Spec.Driver == driver {
			failed = errors.Join(failed, apierr.IgnoreNotFound(u.Delete(ctx, slice)))
		}
	}
	return failed
}

func (d *Drivers) lostDrivers() map[string]time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.lost)
}

// forgetLost ends the record of a lost driver, unless the driver has returned and was lost once more.
func (d *Drivers) forgetLost(driver string, since time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lost[driver].Equal(since) {
		delete(d.lost, driver)
	}
}
