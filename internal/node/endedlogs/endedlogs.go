// Package endedlogs keeps the logs of deleted pods for a limited time and within a size.
//
// A pod's log directory gets a record that describes the pod, and is renamed into the store when the pod is
// deleted. The new name has everything that the limits need, so a starting noded reads one directory. Nothing
// is synced: a power failure may lose the newest logs.
//
// The logs belong to the UID of their namespace, so a later namespace of the same name cannot read them.
package endedlogs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// storeDir lies in the directory of the pods' logs, so that a rename can move logs there. Log collectors
	// do not match its files, which lie one level deeper than the logs of other pods.
	storeDir = ".ended"
	// clockFile holds the last reading of Store.clock.
	clockFile = "clock"

	// maxPods limits the memory and the time that the store takes.
	maxPods = 1000

	expireEvery    = 10 * time.Minute
	saveClockEvery = time.Hour
)

// Limits say how much is kept. With a size of 0, nothing is kept or written.
type Limits struct {
	Age  time.Duration
	Size int64
}

// Config connects a Store to its node.
type Config struct {
	Limits
	// LogDir is the directory of the pods' logs.
	LogDir string
	// NamespaceOf returns the UID of a pod's namespace, or "" if the pod is no longer assigned to the node.
	NamespaceOf func(pod *corev1.Pod) string
	// Namespaces returns the UIDs of all namespaces, or false while the node does not know them.
	Namespaces func() (uids map[string]bool, known bool)
	Log        *slog.Logger
}

// Store holds the logs of deleted pods. Its methods may be called concurrently.
type Store struct {
	cfg Config
	dir string
	due wake.Signal
	// The clock read base at the time opened.
	base   time.Duration
	opened time.Time

	mu      sync.Mutex
	entries []entry // the oldest first
	// leaving has the namespaces' UIDs of the directories between Ended and Keep. Their pods leave the API at any time in between.
	leaving map[string]string

	// moving keeps Keep from renaming a directory that a reader has listed. It is locked before mu.
	moving sync.RWMutex
}

// Open returns the store with the logs that an earlier noded has kept.
func Open(cfg Config) *Store {
	s := &Store{cfg: cfg, dir: filepath.Join(cfg.LogDir, storeDir), due: wake.New(), opened: time.Now(), leaving: map[string]string{}}
	s.warn("read the logs of ended pods failed", s.load())
	return s
}

// Erase removes the store in a directory of pods' logs.
func Erase(logDir string) error { return os.RemoveAll(filepath.Join(logDir, storeDir)) }

func (s *Store) load() error {
	files, failed := os.ReadDir(s.dir)
	if errors.Is(failed, fs.ErrNotExist) {
		return nil
	}
	for _, f := range files {
		if e, ok := parseEntry(f.Name()); ok {
			s.entries = append(s.entries, e)
			s.base = max(s.base, e.stored+1)
		} else if f.Name() != clockFile {
			failed = errors.Join(failed, os.RemoveAll(beneath.Join(s.dir, f.Name())))
		}
	}
	slices.SortFunc(s.entries, entry.compare)
	// Without a valid file, the clock continues at the newest entry.
	if text, err := os.ReadFile(filepath.Join(s.dir, clockFile)); err == nil {
		if clock, err := strconv.ParseInt(string(text), 10, 63); err == nil {
			s.base = max(s.base, time.Duration(clock))
		}
	}
	return failed
}

// clock returns the time for which noded has run with the store. Ages are measured by this clock, because a
// machine without a battery boots with a wrong date.
func (s *Store) clock() time.Duration { return s.base + time.Since(s.opened) }

func (s *Store) saveClock() {
	if len(s.snapshot()) > 0 {
		text := strconv.AppendInt(nil, int64(s.clock()), 10)
		err := atomicfile.Options{NoSync: true}.Write(filepath.Join(s.dir, clockFile), text, 0o600)
		s.warn("save the age of ended pods' logs failed", err)
	}
}

// Run removes the logs that are too old or whose namespace is gone, until ctx ends.
func (s *Store) Run(ctx context.Context) {
	defer s.saveClock()
	lastSave := time.Now()
	s.due.Send()
	for tick := time.Tick(expireEvery); wake.Wait(ctx, s.due, tick); {
		s.warn("remove the logs of ended pods failed", s.prune())
		if time.Since(lastSave) >= saveClockEvery {
			s.saveClock()
			lastSave = time.Now()
		}
	}
}

// NamespacesChanged makes Run look for the logs of deleted namespaces. It never blocks.
func (s *Store) NamespacesChanged() { s.due.Send() }

func (s *Store) prune() (failed error) {
	// The entries are read first. An entry that is added later may belong to a namespace that is missing in uids.
	entries := s.snapshot()
	if len(entries) == 0 {
		return nil
	}
	uids, known := s.cfg.Namespaces()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		expired := s.clock()-e.stored >= s.cfg.Age
		// While the node does not know the namespaces, a missing UID does not prove a deletion.
		namespaceDeleted := known && !uids[e.namespace]
		if expired || namespaceDeleted {
			failed = errors.Join(failed, s.removeLocked(e))
		}
	}
	return errors.Join(failed, s.enforceLimitsLocked())
}

// Keep moves the log directory of a deleted pod into the store. It leaves a directory that it cannot keep, which the
// caller must remove.
func (s *Store) Keep(dir string) {
	if s.cfg.Size > 0 {
		s.warn("keep the logs of an ended pod failed", s.keep(dir))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.leaving, dir)
}

func (s *Store) keep(dir string) error {
	r, err := readRecord(dir)
	if errors.Is(err, fs.ErrNotExist) { // no container has run
		return nil
	} else if err != nil {
		return err
	}
	size, err := trim(dir, s.cfg.Size/4)
	if err != nil {
		return err
	}
	if size > s.cfg.Size/2 {
		return fmt.Errorf("the logs of pod %s take %d bytes, more than half of ended-logs-size", r.Name, size)
	}
	s.moving.Lock()
	defer s.moving.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	e := entry{stored: s.clock(), size: size, namespace: r.NamespaceUID, workload: r.workloadHash(), uid: r.UID}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	if err := os.Rename(dir, s.path(e)); err != nil {
		return err
	}
	s.entries = append(s.entries, e)
	s.due.Send() // the namespace may be gone already
	return s.enforceLimitsLocked()
}

// Relieve removes logs until enough reports true, because the disk is filling up.
func (s *Store) Relieve(enough func() bool) (failed error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.entries) > 0 && !enough() {
		failed = errors.Join(failed, s.removeLocked(victim(s.entries, entry.bytes)))
	}
	return failed
}

func (s *Store) enforceLimitsLocked() (failed error) {
	for len(s.entries) > maxPods {
		failed = errors.Join(failed, s.removeLocked(victim(s.entries, func(entry) int64 { return 1 })))
	}
	for totalSize(s.entries) > s.cfg.Size {
		failed = errors.Join(failed, s.removeLocked(victim(s.entries, entry.bytes)))
	}
	return failed
}

// removeLocked forgets an entry even if its files stay. The next noded then finds the files again.
func (s *Store) removeLocked(e entry) error {
	s.entries = slices.DeleteFunc(s.entries, func(other entry) bool { return other == e })
	return os.RemoveAll(s.path(e))
}

func (s *Store) snapshot() []entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.entries)
}

func (s *Store) path(e entry) string { return beneath.Join(s.dir, e.name()) }

func (s *Store) warn(what string, err error) {
	if err != nil {
		s.cfg.Log.Warn(what, "err", err)
	}
}
