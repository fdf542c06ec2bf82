package images

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// errClosed means that the store is being closed.
var errClosed = errors.New("image store is closed")

// flights lets concurrent pulls of one image share their work. The zero value is ready to use.
type flights struct {
	running sync.WaitGroup

	mu     sync.Mutex
	byKey  map[string]*flight
	closed bool
}

// flight is a pull that several callers can share.
type flight struct {
	key      string
	ref      string
	image    atomic.Pointer[bundle] // set when the name has been resolved
	done     chan struct{}          // closed when img and err are set
	cancel   context.CancelFunc
	waiters  int   // guarded by flights.mu
	reported int64 // see advance; guarded by flights.mu
	img      Image
	err      error
}

// pullFunc does the work of a flight.
type pullFunc func(context.Context, *flight) (Image, error)

// join returns the flight for name, creds and the owner in ctx, and starts it with pull if necessary. The caller must call
// leave.
func (s *flights) join(ctx context.Context, name Reference, creds []Auth, pull pullFunc) (*flight, error) {
	secret, err := json.Marshal(creds)
	if err != nil {
		return nil, err
	}
	// An owner whose share is full must not fail the pulls of other owners. Their flights still fetch each layer only once.
	key := fmt.Sprintf("%s %x %s", name, sha256.Sum256(secret), ownerOf(ctx))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errClosed
	}
	f := s.byKey[key]
	if f == nil {
		f = &flight{key: key, ref: name.String(), done: make(chan struct{})}
		s.startLocked(ctx, f, pull)
	}
	f.waiters++
	return f, nil
}

func (s *flights) startLocked(ctx context.Context, f *flight, pull pullFunc) {
	if s.byKey == nil {
		s.byKey = map[string]*flight{}
	}
	s.byKey[f.key] = f
	ctx, f.cancel = context.WithCancel(context.WithoutCancel(ctx))
	s.running.Go(func() {
		f.img, f.err = pull(ctx, f)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.endLocked(f)
		close(f.done)
	})
}

// leave cancels a flight if the caller was the last to wait for it.
func (s *flights) leave(f *flight) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 {
		s.endLocked(f)
	}
}

func (s *flights) endLocked(f *flight) {
	f.cancel()
	if s.byKey[f.key] == f {
		delete(s.byKey, f.key)
	}
}

// resolved returns a flight for name that knows its image, or nil.
func (s *flights) resolved(name Reference) *flight {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.byKey {
		if f.ref == name.String() && f.image.Load() != nil {
			return f
		}
	}
	return nil
}

// advance records a flight's progress in bytes, and returns the highest so far: a layer has neither a blob
// nor a directory while it is synced.
func (s *flights) advance(f *flight, done int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	f.reported = max(f.reported, done)
	return f.reported
}

// close cancels all flights, waits for them, and refuses new ones.
func (s *flights) close() {
	s.mu.Lock()
	s.closed = true
	for _, f := range s.byKey {
		f.cancel()
	}
	s.mu.Unlock()
	s.running.Wait()
}
