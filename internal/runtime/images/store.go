package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// Store contains the images of one node. Its methods are safe for concurrent use.
type Store struct {
	cfg        Config
	lock       *os.File // prevents a second Store from using the directory
	transports *transports
	work       *semaphore.Weighted // limits concurrent fetching and unpacking
	locks      keyed               // one worker per blob and per layer
	commits    sync.Mutex          // held while the index on disk changes; acquired before mu
	pulls      sync.WaitGroup
	added      wake.Signal // signals new images or names

	mu      sync.Mutex
	images  map[string]*record // by ID; replaced as a whole, records are immutable
	used    map[string]time.Time
	held    map[string]int // blobs and layers in use by an operation
	flights map[string]*flight
	closed  bool
}

// errClosed means that the store is being closed.
var errClosed = errors.New("image store is closed")

// Open opens the store in cfg.Dir and removes the incomplete remains of a crash.
func Open(cfg Config) (*Store, error) {
	cfg = cfg.withDefaults()
	transports, err := newTransports(cfg)
	if err != nil {
		return nil, err
	}
	s := &Store{
		cfg: cfg, transports: transports,
		work:    semaphore.NewWeighted(int64(cfg.Parallel)),
		held:    map[string]int{},
		used:    map[string]time.Time{},
		flights: map[string]*flight{},
		added:   wake.New(),
	}
	if err := s.openDir(); err != nil {
		return nil, fmt.Errorf("open image store: %w", err)
	}
	return s, nil
}

func (c Config) withDefaults() Config {
	c.OS = cmp.Or(c.OS, "linux")
	c.Arch = cmp.Or(c.Arch, runtime.GOARCH)
	if c.Parallel <= 0 {
		c.Parallel = 4
	}
	if c.Timeout <= 0 {
		c.Timeout = 30 * time.Minute
	}
	if c.Stall <= 0 {
		c.Stall = time.Minute
	}
	return c
}

// openDir locks the directory for this Store, cleans it up and reads the index.
func (s *Store) openDir() (err error) {
	if s.cfg.Dir == "" {
		return errors.New("the directory is missing")
	}
	if s.cfg.Dir, err = filepath.Abs(s.cfg.Dir); err != nil {
		return err
	}
	if err := os.MkdirAll(s.cfg.Dir, 0o711); err != nil {
		return err
	}
	if s.lock, err = os.OpenFile(s.path("lock"), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			s.lock.Close()
		}
	}()
	if err := unix.Flock(int(s.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("%s is in use by another process: %w", s.cfg.Dir, err)
	}
	if err := os.RemoveAll(s.path("tmp")); err != nil {
		return err
	}
	for dir, mode := range map[string]os.FileMode{"tmp": 0o700, "blobs": 0o700, "layers": 0o711} {
		if err := os.MkdirAll(s.path(dir), mode); err != nil {
			return err
		}
	}
	if err := atomicfile.Sync(s.cfg.Dir); err != nil {
		return err
	}
	return s.load()
}

// load reads the index and drops images with missing layers.
func (s *Store) load() error {
	x, err := readIndex(s.path(indexFile))
	if err != nil {
		return err
	}
	for id, r := range x.Images {
		if !s.complete(r) {
			delete(x.Images, id)
			continue
		}
		s.used[id] = wallclock.Past(r.Used, time.Now())
	}
	s.images = x.Images
	return nil
}

func (s *Store) complete(r *record) bool {
	for _, l := range r.Layers {
		if _, err := os.Lstat(s.layerDir(l.Chain)); err != nil {
			return false
		}
	}
	return true
}

// Close cancels the running pulls and waits for them.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	for _, f := range s.flights {
		f.cancel()
	}
	s.mu.Unlock()
	s.pulls.Wait()
	s.transports.close()
	return s.lock.Close()
}

// Lookup returns the local image that ref refers to, and reports whether it exists. ref is a name,
// a name with digest, or an ID. The look-up counts as a use of the image.
func (s *Store) Lookup(ref string) (Image, bool) {
	stamp := ""
	if b, ok := s.builtin(ref); ok {
		stamp = b.stamp()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.findLocked(ref)
	if r == nil || stamp != "" && stamp != r.Stamp {
		return Image{}, false
	}
	s.used[r.ID] = time.Now()
	return s.image(r), true
}

// Added signals new images and new names of images. It supports one receiver; one signal may stand
// for several changes.
func (s *Store) Added() <-chan struct{} { return s.added }

// Imported returns the image that ref refers to if it was imported from an archive under that name.
// An administrator has then made it available to all pods on this node. A pulled image does not
// count, because the pull may have needed credentials.
func (s *Store) Imported(ref string) (Image, bool) {
	name, err := ParseReference(ref)
	if err != nil {
		return Image{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.findLocked(ref)
	if r == nil || len(r.Imported) == 0 || name.Digest == "" && !slices.Contains(r.Imported, name.tagged()) {
		return Image{}, false
	}
	s.used[r.ID] = time.Now()
	return s.image(r), true
}

// findLocked returns the record that ref refers to, or nil.
func (s *Store) findLocked(ref string) *record {
	if r, ok := s.images[ref]; ok {
		return r
	}
	name, err := ParseReference(ref)
	if err != nil {
		return nil
	}
	for _, r := range s.images {
		if r.called(name) {
			return r
		}
	}
	return nil
}

// List returns all images, ordered by their first name.
func (s *Store) List() []Image {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []Image
	for _, r := range s.images {
		out = append(out, s.image(r))
	}
	slices.SortFunc(out, func(a, b Image) int {
		return strings.Compare(sortKey(a), sortKey(b))
	})
	return out
}

func sortKey(i Image) string { return strings.Join(append(slices.Clone(i.RepoTags), i.ID), " ") }

// image returns the public form of r.
func (s *Store) image(r *record) Image {
	i := Image{
		ID: r.ID, RepoTags: r.Tags, RepoDigests: r.Digests,
		Config: r.Config, Created: r.Created, Size: r.Size,
	}
	chains := make([]string, len(r.Layers))
	for n, l := range r.Layers {
		chains[n] = l.Chain
	}
	i.Layers = s.lowers(chains)
	return i
}

// change calls edit with a copy of the index and publishes the result, first on disk and then in
// memory. edit must replace records, not modify them.
func (s *Store) change(edit func(images map[string]*record) error) error {
	s.commits.Lock()
	defer s.commits.Unlock()
	s.mu.Lock()
	next := maps.Clone(s.images)
	used := maps.Clone(s.used)
	s.mu.Unlock()
	if err := edit(next); err != nil {
		return err
	}
	for id, r := range next {
		if t := used[id]; t.After(r.Used) {
			c := *r
			c.Used = t
			next[id] = &c
		}
	}
	if err := writeIndex(s.path(indexFile), index{Format: indexFormat, Images: next}); err != nil {
		return fmt.Errorf("write image index: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.images = next
	maps.DeleteFunc(s.used, func(id string, _ time.Time) bool { return next[id] == nil })
	return nil
}

// hold protects blobs and layers from garbage collection until release is called.
func (s *Store) hold(keys ...string) (release func()) {
	add := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, k := range keys {
			if s.held[k] += n; s.held[k] == 0 {
				delete(s.held, k)
			}
		}
	}
	add(1)
	return func() { add(-1) }
}

func (s *Store) path(name string) string { return filepath.Join(s.cfg.Dir, name) }

// blobPath returns the path of the blob with the given digest, which must be valid.
func (s *Store) blobPath(digest string) string {
	return filepath.Join(s.cfg.Dir, "blobs", strings.TrimPrefix(digest, "sha256:"))
}

// layerDir returns the directory of a layer. Its name is short, so that many fit into the options
// of one overlay mount; its layer.json contains the full chain ID.
func (s *Store) layerDir(chain string) string {
	return filepath.Join(s.cfg.Dir, "layers", strings.TrimPrefix(chain, "sha256:")[:16])
}

// keyed provides one lock per key.
type keyed struct {
	mu sync.Mutex
	m  map[string]*keyLock
}

type keyLock struct {
	free  chan struct{} // contains one token while the lock is free
	users int
}

// lock acquires the lock of key, or fails when ctx ends.
func (k *keyed) lock(ctx context.Context, key string) (unlock func(), err error) {
	k.mu.Lock()
	if k.m == nil {
		k.m = map[string]*keyLock{}
	}
	l := k.m[key]
	if l == nil {
		l = &keyLock{free: make(chan struct{}, 1)}
		l.free <- struct{}{}
		k.m[key] = l
	}
	l.users++
	k.mu.Unlock()
	leave := func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if l.users--; l.users == 0 {
			delete(k.m, key)
		}
	}
	select {
	case <-l.free:
		return func() { l.free <- struct{}{}; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}
