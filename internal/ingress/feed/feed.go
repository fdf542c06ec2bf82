// Package feed gets ingressd's configuration from the control plane, and keeps a copy on disk for a start without the
// control plane.
//
// The revision never decreases, so a member that was cut off cannot bring old routes back. A cluster that is restored
// from a backup is followed nevertheless, because its revisions jump ahead of all earlier ones (docs/internals/recovery.md).
package feed

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/routing"
)

// fallbackDelay is how long the control plane may take to answer after the start, before the file on disk is used.
const fallbackDelay = time.Second

// API opens a stream of the API server. Reads must fail when ctx ends, and when the keep-alives stop.
type API interface {
	Stream(ctx context.Context, path string) (io.ReadCloser, error)
}

// Files keeps data across restarts.
type Files interface {
	Read(name string) ([]byte, error)
	Write(name string, data []byte) error
}

// Config configures a Feed.
type Config struct {
	API   API
	State Files
	// Apply gets the first configuration and each changed one, one call at a time. It must not block.
	Apply    func(routing.Config)
	Log      *slog.Logger
	Registry *prometheus.Registry
}

// Feed follows the configuration.
type Feed struct {
	cfg         Config
	connected   prometheus.Gauge
	fileIsStale wake.Signal

	mu       sync.Mutex
	config   routing.Config
	revision uint64
	applied  bool          // Apply has been called with config
	advanced chan struct{} // closed and replaced when revision or applied changes
}

// New returns a Feed that has no configuration until it runs.
func New(cfg Config) *Feed {
	f := &Feed{cfg: cfg, fileIsStale: wake.New(), advanced: make(chan struct{})}
	f.connected = telemetry.Gauge("wherry_ingress_connected", "",
		"1 while ingressd gets its routes from the control plane, 0 while it serves the last ones.").Gauges(cfg.Registry).WithLabelValues()
	return f
}

// Run follows the control plane until ctx ends. It must be called only once.
func (f *Feed) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	hasFile := f.load()
	if hasFile {
		wg.Go(func() {
			if wake.Sleep(ctx, fallbackDelay) {
				f.fallBack()
			}
		})
	}
	wg.Go(func() { f.saveChanges(ctx) })
	f.follow(ctx, hasFile)
	wg.Wait()
	select {
	case <-f.fileIsStale:
		f.save()
	default:
	}
	return nil
}

// fallBack applies the saved configuration, unless the control plane has answered.
func (f *Feed) fallBack() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.applied {
		f.cfg.Log.Warn("the control plane does not answer; serving the saved routes", "revision", f.revision)
		f.advanceLocked(true)
	}
}

// take applies an update, and reports whether the configuration has changed.
func (f *Feed) take(u routing.Update) (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.Revision < f.revision {
		return false, fmt.Errorf("the member is behind: it has revision %d, and ingressd has %d", u.Revision, f.revision)
	}
	f.revision = u.Revision
	if u.Full { // unchanged entries keep their pointers, and thereby their connections and caches
		u = routing.Diff(f.config, routing.Config{}.Apply(u))
	}
	f.config = f.config.Apply(u)
	f.advanceLocked(!u.Empty() || !f.applied)
	return !u.Empty(), nil
}

func (f *Feed) advanceLocked(apply bool) {
	if apply {
		f.cfg.Apply(f.config)
	}
	f.applied = true
	close(f.advanced)
	f.advanced = make(chan struct{})
}

// Wait waits until a configuration with at least the given revision has been applied. It returns false if ctx ends first.
func (f *Feed) Wait(ctx context.Context, revision uint64) bool {
	for {
		f.mu.Lock()
		done := f.applied && f.revision >= revision
		advanced := f.advanced
		f.mu.Unlock()
		if done || !wake.Wait(ctx, advanced, nil) {
			return done
		}
	}
}

// Ready reports whether a configuration has been applied.
func (f *Feed) Ready() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.applied
}
