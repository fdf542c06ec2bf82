// Package manifests applies the files in a member's manifest folder, and removes the objects whose file is gone.
//
// An annotation names the member to which an object belongs. Anyone who may edit the object can write that annotation,
// so a member removes only objects that are also in its own inventory, a file on its disk.
package manifests

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// settleTime is the pause after a change of the folder, during which an editor or a copy can finish.
	settleTime = 500 * time.Millisecond
	// removalDelay is how long an object must be missing from the folder before it is removed.
	removalDelay = 10 * time.Second
	// resyncInterval is the time between two checks whether the objects still exist.
	resyncInterval = time.Minute
	// reportInterval is the time after which a problem gets another Event. Events expire after an hour.
	reportInterval = 30 * time.Minute
	// requestTimeout limits the requests for one object.
	requestTimeout = time.Minute
)

// Config configures Run.
type Config struct {
	Dir       string // the folder, which may be missing
	Inventory string // the file that lists the objects that this member has applied
	Member    string // this member's name
	API       api.Resources
	// IsMember reports whether the cluster still has a member with the given name.
	IsMember func(ctx context.Context, name string) (bool, error)
	// Event records an Event about this member.
	Event func(kind, reason, message string)
	Log   *slog.Logger
}

// Run follows the folder until ctx ends. Problems become Events.
func Run(ctx context.Context, cfg Config) error {
	s := newSyncer(cfg)
	w := newWatcher(cfg.Dir)
	defer w.close()
	retry := backoff.Backoff{First: time.Second, Last: resyncInterval}
	for {
		unfinished := s.sync(ctx, w.add)
		var due <-chan time.Time
		if unfinished {
			due = time.After(retry.Next())
		} else {
			retry.Reset()
			if !s.folder.missing || w.incomplete {
				due = time.After(resyncInterval)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-due:
		case <-w.changed:
			retry.Reset()
			if !wake.Sleep(ctx, settleTime) {
				return nil
			}
		}
	}
}

// syncer makes the cluster follow the folder.
type syncer struct {
	Config
	user      api.User
	folder    folder
	inventory inventory
	// missing holds the time since when each object of the inventory has not been in the folder.
	missing map[api.Key]time.Time
	// reported holds the current problems, and the time of their last Event.
	reported map[string]time.Time
}

func newSyncer(cfg Config) *syncer {
	return &syncer{
		Config: cfg, user: api.User{Name: "system:manifests:" + cfg.Member, Groups: []string{authz.Masters}},
		inventory: inventory{file: cfg.Inventory},
	}
}

// sync makes one pass, and reports whether work is left. It calls watch for each directory before it reads the directory.
func (s *syncer) sync(ctx context.Context, watch func(dir string)) (unfinished bool) {
	objects, problems := s.folder.read(s.Dir, watch)
	if s.folder.missing {
		s.missing = nil
		s.reported = nil
		return false
	}
	if err := s.inventory.load(); err != nil {
		problems = append(problems, err)
	}
	wanted, complete, failures := s.applyAll(ctx, objects)
	complete = complete && len(problems) == 0
	if complete {
		failures = append(failures, s.removeOthers(ctx, wanted)...)
	} else {
		s.missing = nil
	}
	if err := s.inventory.save(); err != nil {
		failures = append(failures, err)
	}
	if ctx.Err() == nil {
		s.report(append(problems, failures...), complete)
	}
	return len(problems)+len(failures)+len(s.missing) > 0
}

// report records an Event for each problem that has lasted for two passes. A conflict, an election or a definition that
// is not yet established is over by then.
func (s *syncer) report(problems []error, complete bool) {
	before := s.reported
	now := time.Now()
	s.reported = map[string]time.Time{}
	for _, err := range problems {
		last, seen := before[err.Error()]
		if seen && now.Sub(last) >= reportInterval {
			message := err.Error()
			last = now
			if !complete {
				message += " (no object is removed until all files can be read)"
			}
			s.Log.Warn("apply manifest failed", "err", err)
			s.Event(corev1.EventTypeWarning, "ManifestFailed", message)
		}
		s.reported[err.Error()] = last
	}
}

// removeOthers removes the objects of the inventory that have not been wanted for removalDelay.
func (s *syncer) removeOthers(ctx context.Context, wanted map[api.Key]string) (problems []error) {
	before := s.missing
	now := time.Now()
	s.missing = map[api.Key]time.Time{}
	for _, key := range slices.SortedFunc(maps.Keys(s.inventory.objects), compareKeys) {
		if wanted[key] != "" {
			continue
		}
		since, ok := before[key]
		if !ok {
			since = now
		}
		s.missing[key] = since
		if now.Sub(since) < removalDelay {
			continue
		}
		if err := s.remove(ctx, key); err != nil {
			problems = append(problems, err)
			continue
		}
		s.inventory.set(key, "")
		delete(s.missing, key)
	}
	return problems
}
