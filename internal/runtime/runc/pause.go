package runc

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
)

// pausedFile exists in a sandbox's run directory while the sandbox is paused, so that the next Runtime resumes it.
const pausedFile = "paused"

// PauseSandbox implements runtime.Runtime.
func (r *Runtime) PauseSandbox(id string) (resume func() error, err error) {
	s, err := r.sandbox(id)
	if err != nil {
		return nil, err
	}
	if err := s.pause(); err != nil {
		return nil, errors.Join(err, s.resume())
	}
	return s.resume, nil
}

func (s *sandbox) pause() error {
	s.mu.Lock()
	s.pauses++
	gone := s.killed || s.removing || !s.r.groups.Exists(s.cgroup())
	err := runtime.NotFound("sandbox", s.id)
	if !gone {
		err = os.WriteFile(beneath.Join(s.runDir, pausedFile), nil, 0o600)
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.r.groups.Freeze(s.cgroup())
}

func (s *sandbox) resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pauses--
	s.resumed = time.Now()
	if s.pauses > 0 {
		return nil
	}
	return s.thawLocked()
}

// thawLocked ends a pause, also the pause of an earlier Runtime. A killed sandbox stays frozen.
func (s *sandbox) thawLocked() error {
	note := beneath.Join(s.runDir, pausedFile)
	_, err := os.Stat(note)
	if err == nil && !s.killed {
		err = s.r.groups.Thaw(s.cgroup())
	}
	if err == nil {
		err = os.Remove(note)
	}
	if errors.Is(err, fs.ErrNotExist) { // it is not paused, or was removed meanwhile
		return nil
	}
	return err
}

// PausedSince implements runtime.Runtime.
func (r *Runtime) PausedSince(id string, t time.Time) bool {
	s, err := r.sandbox(id)
	if err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pauses > 0 || s.resumed.After(t)
}
