package images

import (
	"cmp"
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
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Store contains the images of one node. Its methods are safe for concurrent use.
type Store struct {
	cfg     Config
	lock    *os.File                             // prevents a second Store from using the directory
	cluster func() (map[string]Registry, []Auth) // see FollowCluster; may be nil
	work    *semaphore.Weighted                  // limits concurrent fetching and unpacking
	tailing *semaphore.Weighted                  // limits the turns of work that wait for a transfer
	locks   keyed.Locks                          // one worker per blob and per layer
	commits sync.Mutex                           // held while the index on disk changes; acquired before mu
	unsaved bool                                 // the index on disk is outdated; guarded by commits
	pulls   sync.WaitGroup
	added   wake.Signal // signals new images or names

	mu      sync.Mutex
	images  map[string]*record // by ID; replaced as a whole, records are immutable
	used    map[string]time.Time
	busy    map[string]bool // images that the disk shows as in use
	held    map[string]int  // blobs and layers in use by an operation
	flights map[string]*flight
	closed  bool

	peers     Peers
	imports   map[string]Import    // the cluster's list, by name; replaced as a whole
	staged    map[string]time.Time // by ID
	converted bool                 // see convert
}

// errClosed means that the store is being closed.
var errClosed = errors.New("image store is closed")

// Open opens the store in cfg.Dir and removes the incomplete remains of a crash. A store that exists
// also opens on a disk that is full or read-only.
func Open(cfg Config) (*Store, error) {
	cfg = cfg.withDefaults()
	s := &Store{
		cfg:     cfg,
		work:    semaphore.NewWeighted(int64(cfg.Parallel)),
		tailing: semaphore.NewWeighted(int64(cfg.Parallel - 1)),
		held:    map[string]int{},
		used:    map[string]time.Time{},
		busy:    map[string]bool{},
		flights: map[string]*flight{},
		staged:  map[string]time.Time{},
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
	if s.lock, err = os.OpenFile(s.path("lock"), os.O_CREATE|os.O_RDONLY, 0o600); err != nil {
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
	left, err := filepath.Glob(s.path("tmp/*"))
	for _, path := range left {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if err := errors.Join(err, s.makeDirs()); err != nil && !unwritable(err) {
		return err
	}
	if err := s.load(); err != nil {
		return err
	}
	return s.flush()
}

// makeDirs creates the store's directories if they are missing.
func (s *Store) makeDirs() error {
	for dir, mode := range map[string]os.FileMode{"tmp": 0o700, "blobs": 0o700, "layers": 0o711} {
		if _, err := os.Stat(s.path(dir)); err == nil {
			continue
		}
		if err := errors.Join(os.MkdirAll(s.path(dir), mode), atomicfile.Sync(s.cfg.Dir)); err != nil {
			return err
		}
	}
	return nil
}

// unwritable reports whether err means that the disk is full, read-only or failing.
func unwritable(err error) bool {
	return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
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
	return errors.Join(s.flush(), s.lock.Close())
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
	s.useLocked(r.ID)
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
	s.useLocked(r.ID)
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
		Config: r.Config, Created: r.Created, Size: r.Size, Imported: len(r.Imported) > 0,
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
	s.mu.Unlock()
	if err := edit(next); err != nil {
		return err
	}
	if err := s.writeIndex(next); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(next)
	return nil
}

// setLocked replaces the index in memory.
func (s *Store) setLocked(images map[string]*record) {
	s.images = images
	maps.DeleteFunc(s.used, func(id string, _ time.Time) bool { return images[id] == nil })
	maps.DeleteFunc(s.busy, func(id string, _ bool) bool { return images[id] == nil })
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

// holdImage returns the image that ref refers to, or nil, and protects its files until release is called.
func (s *Store) holdImage(ref string) (r *record, release func()) {
	s.commits.Lock() // no removal between the look-up and the hold
	defer s.commits.Unlock()
	s.mu.Lock()
	r = s.findLocked(ref)
	s.mu.Unlock()
	if r == nil {
		return nil, nil
	}
	keys := r.documents()
	for _, l := range r.Layers {
		keys = append(keys, l.Chain, l.Blob)
	}
	return r, s.hold(keys...)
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
