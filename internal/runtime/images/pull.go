package images

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// flight is a pull that several callers can share.
type flight struct {
	ref      string
	image    atomic.Pointer[bundle] // set when the name has been resolved
	done     chan struct{}          // closed when img and err are set
	cancel   context.CancelFunc
	waiters  int   // guarded by Store.mu
	reported int64 // by Progress; guarded by Store.mu
	img      Image
	err      error
}

// Pull makes the image that ref names present and returns it. It always asks the registry, but does
// not transfer blobs that are already present. It tries the registry's mirrors and then the registry;
// at each, the logins that belong to it: creds, the node's, the cluster's, then none. Concurrent calls
// for the same image share one pull, which continues as long as it makes progress and a caller waits.
func (s *Store) Pull(ctx context.Context, ref string, creds ...Auth) (Image, error) {
	name, err := s.pullName(ref)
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

// pullName parses ref. An ID stands for a name under which the image was pulled, so that a registry can check a login.
func (s *Store) pullName(ref string) (Reference, error) {
	if img, ok := s.Lookup(ref); ok && img.ID == ref && len(img.RepoDigests) > 0 {
		ref = img.RepoDigests[0]
	}
	return ParseReference(ref)
}

// Progress returns how many bytes of the layers of an image that is being pulled are on the node, and their total size.
// Both are 0 while the layers are unknown.
func (s *Store) Progress(ref string) (done, total int64) {
	name, err := ParseReference(ref)
	if err != nil {
		return 0, 0
	}
	var b *bundle
	var of *flight
	s.mu.Lock()
	for _, f := range s.flights {
		if f.ref == name.String() && b == nil {
			b, of = f.image.Load(), f
		}
	}
	s.mu.Unlock()
	if b == nil {
		return 0, 0
	}
	for i, chain := range b.chains() {
		d := b.manifest.Layers[i]
		total += d.Size
		if fi, err := os.Stat(s.blobPath(d.Digest) + partSuffix); err == nil {
			done += min(fi.Size(), d.Size)
		} else if exists(s.blobPath(d.Digest)) || exists(s.layerDir(chain)) {
			done += d.Size
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	of.reported = max(of.reported, done) // a layer has neither blob nor directory while it is synced
	return of.reported, total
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
		f = &flight{ref: name.String(), done: make(chan struct{})}
		var all context.Context
		all, f.cancel = context.WithCancel(context.WithoutCancel(ctx))
		s.flights[key] = f
		s.pulls.Go(func() {
			defer f.cancel()
			f.img, f.err = s.pull(all, f, name, creds)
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

// pull does the work of a flight.
func (s *Store) pull(ctx context.Context, f *flight, name Reference, creds []Auth) (Image, error) {
	if b, ok := s.cfg.Builtin[name.tagged()]; ok {
		return s.build(ctx, name.tagged(), b)
	}
	registries, logins := s.access(creds)
	places, err := endpoints(name, registries)
	if err != nil {
		return Image{}, err
	}
	p := puller{Store: s, flight: f, name: name, registries: registries, logins: logins}
	var all error
	var kind apierr.Kind
	for _, at := range places {
		img, err := p.from(ctx, at)
		if err == nil {
			return img, nil
		}
		if all == nil || kind == apierr.ErrNotFound || kind == apierr.ErrUnauthorized { // a denial counts only if all deny
			kind = kindOf(err)
		}
		if at.upstream != "" {
			err = fmt.Errorf("mirror %s: %w", at.host, err)
		}
		if all != nil {
			err = fmt.Errorf("%w; then %w", all, err)
		}
		if all = err; ctx.Err() != nil {
			break
		}
	}
	if kind != apierr.ErrUnauthorized {
		if img, ok := s.pullFromPeers(ctx, name, creds); ok {
			return img, nil
		}
	}
	return Image{}, apierr.New(kind, "pull %s: %w", name, all)
}

// puller pulls one image with the settings that applied at the start.
type puller struct {
	*Store
	flight     *flight
	name       Reference
	registries map[string]Registry
	logins     []Auth
}

// from tries the logins in order until the endpoint accepts one. If it denies all, from reports the first denial, which
// concerns the most specific login.
func (p puller) from(ctx context.Context, at endpoint) (Image, error) {
	var first error
	for _, auth := range loginsFor(at, p.logins) {
		repo := newRepository(at, auth, p.registries)
		img, err := p.as(ctx, repo)
		repo.client.close()
		if !denied(err) {
			return img, err
		}
		if first = cmp.Or(first, err); !repo.usedLogin() {
			break
		}
	}
	return Image{}, first
}

func (p puller) as(ctx context.Context, repo *repository) (Image, error) {
	var n naming
	b, digest, err := p.unchanged(ctx, repo, &n)
	if b == nil && err == nil {
		b, digest, err = p.resolve(ctx, repo)
	}
	if err != nil {
		return Image{}, err
	}
	if repo.auth.shared && repo.usedLogin() {
		n.logins = nil
	} else if repo.usedLogin() {
		n.logins = proofs(repo.auth)
	}
	if t := p.name.tagged(); t != "" {
		n.tags = []string{t}
	}
	n.digests = []string{p.name.Name() + "@" + digest}
	n.peers = p.swarm(p.name.String(), p.logins)
	p.flight.image.Store(b)
	return p.add(ctx, repo, b, n)
}

const (
	// askTimeout limits the check of an image that is on the node, and so the delay of a boot without the registry.
	askTimeout = 20 * time.Second
	// resolveTimeout limits the transfer of an image's index, manifest and config.
	resolveTimeout = 3 * time.Minute
)

// unchanged returns the image from the node's disk, with its digest, if the registry says that the name still has this
// digest. It returns nil unless the caller may use the image already: naming a digest is no proof of access.
func (p puller) unchanged(ctx context.Context, repo *repository, n *naming) (*bundle, string, error) {
	p.mu.Lock()
	r := p.findLocked(p.name.String())
	p.mu.Unlock()
	if r == nil || !p.permits(r, p.logins) {
		return nil, "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	digest, err := repo.digest(ctx)
	if err != nil || !slices.Contains(r.Digests, p.name.Name()+"@"+digest) {
		return nil, "", err
	}
	b, err := p.readBundle(r.Manifest)
	if err != nil {
		return nil, "", nil // the registry's documents replace the damaged ones
	}
	n.logins = r.Logins
	return b, digest, nil
}

// resolve asks the registry for this platform's image, and for the digest of the name, which may refer to an index.
func (p puller) resolve(ctx context.Context, repo *repository) (*bundle, string, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	raw, err := repo.manifest(ctx, cmp.Or(p.name.Digest, p.name.Tag))
	if err != nil {
		return nil, "", err
	}
	digest := digestOf(raw)
	if p.name.Digest != "" && digest != p.name.Digest {
		return nil, "", fmt.Errorf("%w: %s sent a manifest with the digest %s", errDamaged, repo.host, digest)
	}
	b, err := p.assemble(ctx, raw, repo.document)
	return b, digest, err
}
