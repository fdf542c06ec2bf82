package instances

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// retryAfter is the delay after a failed collection.
const retryAfter = time.Minute

// Run removes the instances whose service is gone or has moved, and the files of replaced containers, until ctx ends.
func (s *Store) Run(ctx context.Context) {
	var retry <-chan time.Time
	for wake.Wait(ctx, s.due, retry) {
		if err := s.collect(); err != nil {
			s.cfg.Log.Warn("remove the files of Compose services failed", "err", err)
			retry = time.After(retryAfter)
		}
	}
}

// OwnersChanged makes Run look for deleted and moved services. It never blocks.
func (s *Store) OwnersChanged() { s.due.Send() }

func (s *Store) collect() (failed error) {
	// The instances are read first. An instance that is added later may belong to a Service that is missing in owners.
	all := s.snapshot()
	if len(all) == 0 {
		return nil
	}
	owners, known := s.cfg.Owners()
	for k, r := range all {
		// If the service came back, its files here would be older than its volumes.
		moved := r.Movable && r.Holder == "" && s.cfg.Moved(r.Namespace, k.Service)
		// While the node does not know the Services, a missing Service does not prove a deletion.
		ended := known && (!owners[k.Owner] || moved)
		garbage, err := s.disown(k, ended)
		for _, dir := range garbage {
			err = errors.Join(err, filetree.Remove(dir))
		}
		if ended && err == nil {
			err = s.forget(k)
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

// disown returns the directories of an instance that no container will use again. If the service has ended and no pod holds the
// instance, it drops the record and returns all directories.
func (s *Store) disown(k key, ended bool) (garbage []string, err error) {
	s.disk.Lock()
	defer s.disk.Unlock()
	r := s.snapshot()[k]
	switch {
	case ended && r.Holder == "":
		if err := s.removeRecord(k); err != nil {
			return nil, err
		}
		r = record{}
		s.set(k, r)
	case r.unreadable != nil:
		return nil, nil // a running container may use any of the directories
	}
	for _, parent := range s.dirsOf(k) {
		entries, err := os.ReadDir(parent)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, e := range entries {
			if e.IsDir() && e.Name() != r.ID {
				garbage = append(garbage, beneath.Join(parent, e.Name()))
			}
		}
	}
	return garbage, nil
}

// forget removes what is left of an instance without a record, unless a pod has acquired it meanwhile.
func (s *Store) forget(k key) error {
	s.disk.Lock()
	defer s.disk.Unlock()
	if s.snapshot()[k].ID != "" {
		return nil
	}
	for _, dir := range s.dirsOf(k) {
		if err := filetree.Remove(dir); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.records, k)
	return nil
}

// dirsOf returns the directories of an instance. The directory by which Load finds the instance is the last.
func (s *Store) dirsOf(k key) []string {
	return []string{beneath.Join(s.cfg.LogDir, retainedLogs, k.name()), beneath.Join(s.cfg.Dir, k.name())}
}
