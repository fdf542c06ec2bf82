package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// An import has two steps. One node stages the image, which gets no name yet. Then the cluster's list of
// imports names the image, and every node fetches what it lacks from the others.

// Import is an entry of the cluster's list of imported images.
type Import struct {
	Name         string // complete, with a tag or a digest; or the ID
	Pinned       string // a further name with a digest; may be empty
	ID, Manifest string
	Wanted       bool // the node is to have the image before a pod needs it
	Removed      bool // only Name is set
}

// importList is the cluster's list of imports, by name. It does not change.
type importList map[string]Import

// find returns the entry for a name or ID, unless it is removed.
func (l importList) find(ref string) (Import, bool) {
	key := ref
	if name, err := ParseReference(ref); err == nil && !validDigest(ref) {
		key = name.exact()
	}
	if imp, ok := l[key]; ok && !imp.Removed {
		return imp, true
	}
	for _, imp := range l {
		byDigest := imp.Pinned == key || imp.ID == key
		if !imp.Removed && key != "" && byDigest {
			return imp, true
		}
	}
	return Import{}, false
}

// hasImport reports whether the image of an import is there with all its names.
func (all records) hasImport(imp Import) bool {
	r := all[imp.ID]
	if r == nil || !slices.Contains(r.Imported, imp.Name) {
		return false
	}
	return imp.Pinned == "" || slices.Contains(r.Digests, imp.Pinned)
}

// importedAs returns the image that was imported under a name, or nil.
func (all records) importedAs(name string) *record {
	return all.findFunc(func(r *record) bool { return slices.Contains(r.Imported, name) })
}

// importer makes the node's imported images those of the cluster's list.
type importer struct {
	cfg       *Config
	disk      *disk
	catalog   *catalog
	collector *collector
	installer *installer
	peers     *peerClient
	locks     keyed.Locks // one worker per name

	mu      sync.Mutex // may be acquired under the catalog's lock
	imports importList // replaced as a whole
}

func (m *importer) list() importList {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.imports
}

func (m *importer) setList(entries []Import) {
	imports := importList{}
	for _, imp := range entries {
		imports[imp.Name] = imp
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.imports = imports
}

// missing implements Store.Missing.
func (m *importer) missing(name string, manifest, config []byte) ([]string, error) {
	b, err := newBundle(manifest, config, m.cfg.OS, m.cfg.Arch)
	if err != nil {
		return nil, err
	}
	if _, reserved := m.cfg.builtin(name); reserved {
		return nil, errReserved(name)
	}
	var missing []string
	for i, chain := range b.chains() {
		if l, _ := m.disk.readLayer(chain); l == nil { // Stage reports the error
			missing = append(missing, b.manifest.Layers[i].Digest)
		}
	}
	return missing, nil
}

// awaits implements Store.Awaits.
func (m *importer) awaits(ref string) bool {
	imp, ok := m.list().find(ref)
	return ok && !m.catalog.snapshot().hasImport(imp)
}

// fetch implements Store.FetchImport. It accepts the layers in checked as they are, and adds the image's
// layers to checked.
func (m *importer) fetch(
	ctx context.Context, ref string, thorough bool, checked map[string]bool,
) (Image, error) {
	notImported := apierr.New(apierr.ErrNotFound, "image %s is not imported for %s", ref, m.cfg.Arch)
	imp, ok := m.list().find(ref)
	if !ok {
		return Image{}, notImported
	}
	had := m.catalog.snapshot().hasImport(imp)
	unlock, err := m.locks.Lock(ctx, imp.Name)
	if err != nil {
		return Image{}, err
	}
	defer unlock()
	imp, ok = m.list().find(imp.Name) // the list may have changed during the wait
	if !ok {
		return Image{}, notImported
	}
	// An image that another call has entered during the wait, or that was staged, has just been checked.
	changedMeanwhile := m.catalog.snapshot().hasImport(imp) != had
	staged := !had && m.catalog.isStaged(imp.ID)
	justVerified := changedMeanwhile || staged
	n := naming{
		imported:  []string{imp.Name},
		peers:     m.peers.swarm(imp.ID, nil),
		thorough:  thorough && !justVerified,
		importing: true,
		checked:   checked,
	}
	if imp.Pinned != "" {
		n.digests = []string{imp.Pinned}
	}
	if imp.Name != imp.Pinned && imp.Name != imp.ID {
		n.tags = n.imported
	}
	var img Image
	b, err := n.peers.bundle(ctx, imp.Manifest)
	if err == nil {
		img, err = m.installer.add(ctx, nil, b, n)
	}
	if err != nil {
		return Image{}, fmt.Errorf("fetch imported image %s: %w", imp.Name, err)
	}
	for _, chain := range b.chains() {
		checked[chain] = true
	}
	m.catalog.unstage(imp.ID)
	return img, nil
}

// apply implements Store.ApplyImports.
func (m *importer) apply(ctx context.Context, inUse func(Image) bool, room func() bool) error {
	imports := m.list()
	names := slices.Sorted(maps.Keys(imports))
	var errs []error
	for _, name := range names {
		if imports[name].Removed {
			errs = append(errs, m.remove(ctx, name, inUse))
		}
	}
	checked := map[string]bool{}
	for _, name := range names {
		images := m.catalog.snapshot()
		wanted := imports[name].Wanted || images.importedAs(name) != nil
		if !wanted || !m.awaits(name) {
			continue
		}
		if images[imports[name].ID] == nil && !room() {
			errs = append(errs, fmt.Errorf("the disk is too full to fetch the imported image %s before a pod needs it", name))
			break
		}
		_, err := m.fetch(ctx, name, true, checked)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// remove removes the name of an import, and its image unless that is still needed.
func (m *importer) remove(ctx context.Context, name string, inUse func(Image) bool) error {
	unlock, err := m.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	r := m.catalog.snapshot().importedAs(name)
	if r == nil {
		return nil
	}
	stillRemoved := func() bool { return m.list()[name].Removed }
	if err := m.catalog.removeImport(r.ID, name, inUse(m.disk.image(r)), stillRemoved); err != nil {
		return err
	}
	return m.collector.finishRemoval(ctx)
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

func (u unlocking) Close() error {
	u.unlock()
	return nil
}
