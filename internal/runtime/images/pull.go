package images

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// flight is a pull that several callers can share.
type flight struct {
	done    chan struct{} // closed when img and err are set
	cancel  context.CancelFunc
	waiters int // guarded by Store.mu
	img     Image
	err     error
}

// Pull makes the image that ref names present and returns it. It always asks the registry, but does
// not transfer blobs that are already present. It tries the credentials in order, then anonymous
// access. Concurrent calls for the same image share one pull, which continues as long as at least
// one caller waits.
func (s *Store) Pull(ctx context.Context, ref string, creds ...Auth) (Image, error) {
	name, err := ParseReference(ref)
	if err != nil {
		return Image{}, err
	}
	f, leave, err := s.join(ctx, name, creds)
	if err != nil {
		return Image{}, err
	}
	defer leave()
	select {
	case <-f.done:
		return f.img, f.err
	case <-ctx.Done():
		return Image{}, fmt.Errorf("pull %s: %w", name, ctx.Err())
	}
}

// join returns the flight for name and creds and starts it if necessary. The flight is cancelled
// when the last caller leaves.
func (s *Store) join(ctx context.Context, name Reference, creds []Auth) (*flight, func(), error) {
	secret, err := json.Marshal(creds)
	if err != nil {
		return nil, nil, err
	}
	key := fmt.Sprintf("%s %x", name, sha256.Sum256(secret))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, nil, errClosed
	}
	f := s.flights[key]
	if f == nil {
		f = &flight{done: make(chan struct{})}
		var all context.Context
		all, f.cancel = context.WithTimeout(context.WithoutCancel(ctx), s.cfg.Timeout)
		s.flights[key] = f
		s.pulls.Go(func() {
			defer f.cancel()
			f.img, f.err = s.pull(all, name, creds)
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.flights[key] == f {
				delete(s.flights, key)
			}
			close(f.done)
		})
	}
	f.waiters++
	leave := sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if f.waiters--; f.waiters == 0 {
			f.cancel()
			if s.flights[key] == f {
				delete(s.flights, key)
			}
		}
	})
	return f, leave, nil
}

// pull tries the credentials in order until the registry accepts one. If all fail, it reports the
// first refusal, which concerns the most specific credentials.
func (s *Store) pull(ctx context.Context, name Reference, creds []Auth) (Image, error) {
	if b, ok := s.cfg.Builtin[name.tagged()]; ok {
		return s.build(ctx, name.tagged(), b)
	}
	var refused error
	for _, auth := range append(creds[:len(creds):len(creds)], Auth{}) {
		img, err := s.pullAs(ctx, name, auth)
		if err == nil {
			return img, nil
		}
		err = explain(name, err)
		if !errors.Is(err, apierr.ErrUnauthorized) {
			return Image{}, err
		}
		if refused == nil {
			refused = err
		}
	}
	return Image{}, refused
}

func (s *Store) pullAs(ctx context.Context, name Reference, auth Auth) (Image, error) {
	repo, err := s.transports.repository(name, auth, s.cfg)
	if err != nil {
		return Image{}, err
	}
	b, digest, err := s.ask(ctx, repo, name)
	if err != nil {
		return Image{}, err
	}
	var tags []string
	if t := name.tagged(); t != "" {
		tags = []string{t}
	}
	return s.add(ctx, repo, b, naming{tags: tags, digests: []string{name.Name() + "@" + digest}})
}

// askTimeout bounds the time for a registry to resolve a name if an imported image could be used
// instead.
const askTimeout = 10 * time.Second

// ask resolves a name at its registry.
func (s *Store) ask(ctx context.Context, repo *repository, name Reference) (*bundle, string, error) {
	if _, ok := s.Imported(name.String()); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, askTimeout)
		defer cancel()
	}
	return repo.resolve(ctx, name, s.cfg)
}
