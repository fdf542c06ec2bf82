package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// An import has two steps. One node stages the image, which gets no name yet. Then the cluster's list of imports names the
// image, and every node fetches what it lacks from the others.

// stagedFor is how long a staged image is protected from collection.
const stagedFor = time.Hour

// Import is an entry of the cluster's list of imported images.
type Import struct {
	Name         string // complete, with a tag or a digest; or the ID
	Pinned       string // a further name with a digest; may be empty
	ID, Manifest string
	Wanted       bool // the node is to have the image before a pod needs it
	Removed      bool // only Name is set
}

// Arch returns the architecture of the store's images.
func (s *Store) Arch() string { return s.cfg.Arch }

// Missing checks that an image can be imported under a name, and returns the digests of the layers that the store lacks.
func (s *Store) Missing(name string, manifest, config []byte) ([]string, error) {
	b, err := newBundle(manifest, config, s.cfg.OS, s.cfg.Arch)
	if err != nil {
		return nil, err
	}
	if _, reserved := s.builtin(name); reserved {
		return nil, errReserved(name)
	}
	var missing []string
	for i, chain := range b.chains() {
		if l, _ := s.readLayer(chain); l == nil { // Stage reports the error
			missing = append(missing, b.manifest.Layers[i].Digest)
		}
	}
	return missing, nil
}

// Stage stores an image without a name. It calls open for each layer that is missing or damaged, one at a time.
func (s *Store) Stage(ctx context.Context, manifest, config []byte, open func(digest string, size int64) (io.Reader, error)) error {
	b, err := newBundle(manifest, config, s.cfg.OS, s.cfg.Arch)
	if err != nil {
		return err
	}
	if err := s.makeDirs(); err != nil {
		return err
	}
	defer s.dropPacked(ctx, b)
	defer s.hold(append(blobsOf(b), b.chains()...)...)()
	src := &upload{open: open}
	for i, chain := range b.chains() { // in add, layers that wait for their turn would count as stalled
		unlock, err := s.locks.Lock(ctx, s.layerDir(chain))
		if err != nil {
			return err
		}
		have, err := s.inspectFor(ctx, chain, naming{importing: true, thorough: true})
		unlock()
		if have == nil && err == nil {
			_, err = s.fetch(ctx, src, b.manifest.Layers[i], nil)
		}
		if err != nil {
			return fmt.Errorf("layer %s: %w", b.manifest.Layers[i].Digest, err)
		}
	}
	img, err := s.add(ctx, src, b, naming{importing: true})
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.staged[img.ID] = time.Now()
	}
	return err
}

func (s *Store) stagedLocked(id string) bool { return time.Since(s.staged[id]) < stagedFor }

// inspectFor is inspect, but an import accepts the layers of staged images, and those in n.checked, as they are. The images of an
// archive often share large layers, which would otherwise be read several times for each image.
func (s *Store) inspectFor(ctx context.Context, chain string, n naming) (*layer, error) {
	staged := n.checked[chain]
	s.mu.Lock()
	for id := range s.staged {
		if r := s.images[id]; r != nil && s.stagedLocked(id) {
			staged = staged || slices.ContainsFunc(r.Layers, func(l layer) bool { return l.Chain == chain })
		}
	}
	s.mu.Unlock()
	if staged && n.importing {
		return s.readLayer(chain)
	}
	return s.inspect(ctx, chain, n.thorough)
}

// upload is a source that delivers one blob at a time.
type upload struct {
	mu   sync.Mutex // held until the blob is closed
	open func(digest string, size int64) (io.Reader, error)
}

func (u *upload) blob(_ context.Context, d descriptor) (io.ReadCloser, error) {
	u.mu.Lock()
	r, err := u.open(d.Digest, d.Size)
	if err != nil {
		u.mu.Unlock()
		return nil, err
	}
	return unlocking{r, sync.OnceFunc(u.mu.Unlock)}, nil
}

func (*upload) retryable(error) bool { return false }

type unlocking struct {
	io.Reader
	unlock func()
}

func (u unlocking) Close() error { u.unlock(); return nil }

// SetImports replaces the store's copy of the cluster's list. It changes no image; ApplyImports does.
func (s *Store) SetImports(list []Import) {
	imports := map[string]Import{}
	for _, imp := range list {
		imports[imp.Name] = imp
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.imports = imports
}

// importLocked returns the entry for a name or ID, unless it is removed.
func (s *Store) importLocked(ref string) (Import, bool) {
	key := ref
	if name, err := ParseReference(ref); err == nil && !validDigest(ref) {
		if key = name.tagged(); key == "" {
			key = name.Name() + "@" + name.Digest
		}
	}
	if imp, ok := s.imports[key]; ok && !imp.Removed {
		return imp, true
	}
	for _, imp := range s.imports {
		if !imp.Removed && key != "" && (imp.Pinned == key || imp.ID == key) {
			return imp, true
		}
	}
	return Import{}, false
}

func (s *Store) hasLocked(imp Import) bool {
	r := s.images[imp.ID]
	return r != nil && slices.Contains(r.Imported, imp.Name) && (imp.Pinned == "" || slices.Contains(r.Digests, imp.Pinned))
}

// Awaits reports whether ref is imported in the cluster, and the store does not have that import yet.
func (s *Store) Awaits(ref string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	imp, ok := s.importLocked(ref)
	return ok && !s.hasLocked(imp)
}

// FetchImport makes an image of the cluster's list present under its name. It fetches missing and damaged layers from
// other nodes. If thorough is set, it reads all of the layers that it has.
func (s *Store) FetchImport(ctx context.Context, ref string, thorough bool) (Image, error) {
	return s.fetchImport(ctx, ref, thorough, map[string]bool{})
}

// FetchImports is FetchImport for several names, and returns the IDs of their images. It reads a shared layer once.
func (s *Store) FetchImports(ctx context.Context, refs []string, thorough bool) (map[string]bool, error) {
	ids, checked := map[string]bool{}, map[string]bool{}
	for _, ref := range refs {
		img, err := s.fetchImport(ctx, ref, thorough, checked)
		if err != nil {
			return nil, err
		}
		ids[img.ID] = true
	}
	return ids, nil
}

// fetchImport accepts the layers in checked as they are, and adds the image's layers to checked.
func (s *Store) fetchImport(ctx context.Context, ref string, thorough bool, checked map[string]bool) (Image, error) {
	s.mu.Lock()
	imp, ok := s.importLocked(ref)
	had := s.hasLocked(imp)
	s.mu.Unlock()
	if ok {
		unlock, err := s.locks.Lock(ctx, "import "+imp.Name)
		if err != nil {
			return Image{}, err
		}
		defer unlock()
	}
	s.mu.Lock()
	imp, ok = s.importLocked(imp.Name) // the list may have changed during the wait
	if s.hasLocked(imp) != had || !had && s.stagedLocked(imp.ID) {
		thorough = false // the layers were just verified
	}
	s.mu.Unlock()
	if !ok {
		return Image{}, apierr.New(apierr.ErrNotFound, "image %s is not imported for %s", ref, s.cfg.Arch)
	}
	n := naming{imported: []string{imp.Name}, peers: s.swarm(imp.ID, nil), thorough: thorough, importing: true, checked: checked}
	if imp.Pinned != "" {
		n.digests = []string{imp.Pinned}
	}
	if imp.Name != imp.Pinned && imp.Name != imp.ID {
		n.tags = n.imported
	}
	var img Image
	b, err := s.bundleFrom(ctx, n.peers, imp.Manifest)
	if err == nil {
		img, err = s.add(ctx, nil, b, n)
	}
	if err != nil {
		return Image{}, fmt.Errorf("fetch imported image %s: %w", imp.Name, err)
	}
	for _, chain := range b.chains() {
		checked[chain] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.staged, imp.ID)
	return img, nil
}

// ApplyImports removes the names that the cluster's list says were removed, and their images unless they are in use. Then
// it fetches the images that are wanted here or that replace an earlier import, while room returns true.
func (s *Store) ApplyImports(ctx context.Context, inUse func(Image) bool, room func() bool) (err error) {
	s.mu.Lock()
	imports := s.imports
	s.mu.Unlock()
	names := slices.Sorted(maps.Keys(imports))
	for _, name := range names {
		if imports[name].Removed {
			err = errors.Join(err, s.removeImport(ctx, name, inUse))
		}
	}
	checked := map[string]bool{}
	for _, name := range names {
		if !s.Awaits(name) || !imports[name].Wanted && s.importedAs(name) == nil {
			continue
		}
		if _, present := s.Offer(imports[name].ID); !present && !room() {
			return errors.Join(err, fmt.Errorf("the disk is too full to fetch the imported image %s before a pod needs it", name))
		}
		_, fetchErr := s.fetchImport(ctx, name, true, checked)
		err = errors.Join(err, fetchErr)
	}
	return err
}

// importedAs returns the image that was imported under a name, or nil. A pull may have given the name to another image.
func (s *Store) importedAs(name string) *record {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.images {
		if slices.Contains(r.Imported, name) {
			return r
		}
	}
	return nil
}

func (s *Store) removeImport(ctx context.Context, name string, inUse func(Image) bool) error {
	unlock, err := s.locks.Lock(ctx, "import "+name)
	if err != nil {
		return err
	}
	defer unlock()
	found := s.importedAs(name)
	if found == nil {
		return nil
	}
	keep := inUse(s.image(found))
	err = s.shrink(func(images map[string]*record) error {
		if r := images[found.ID]; r != nil && s.imports[name].Removed {
			if images[r.ID] = r.without(name); !keep && !s.stagedLocked(r.ID) && len(images[r.ID].Tags)+len(images[r.ID].Imported) == 0 {
				delete(images, r.ID)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	_, err = s.sweep(ctx, 0)
	return errors.Join(err, s.flush())
}
