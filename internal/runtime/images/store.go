package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Store contains the images of one node. Its methods are safe for concurrent use. It only connects its parts,
// each of which has its own state and locks, and uses only the parts that are listed before it.
type Store struct {
	cfg       *Config  // shared by the parts; does not change after Open
	lock      *os.File // prevents a second Store from using the directory
	disk      *disk
	catalog   *catalog
	collector *collector
	installer *installer
	peers     *peerClient
	puller    *puller
	importer  *importer
	tags      *tagReader
}

// Open opens the store in cfg.Dir and removes the incomplete remains of a crash. A store that exists
// also opens on a disk that is full or read-only.
func Open(cfg Config) (*Store, error) {
	cfg.setDefaults()
	s, err := open(&cfg)
	if err != nil {
		return nil, fmt.Errorf("open image store: %w", err)
	}
	return s, nil
}

func open(cfg *Config) (*Store, error) {
	if cfg.Dir == "" {
		return nil, errors.New("the directory is missing")
	}
	dir, err := filepath.Abs(cfg.Dir)
	if err != nil {
		return nil, err
	}
	cfg.Dir = dir
	s := &Store{cfg: cfg, disk: &disk{cfg: cfg}}
	s.lock, err = s.disk.open()
	if err != nil {
		return nil, err
	}
	s.catalog, err = loadCatalog(cfg, s.disk)
	if err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	s.collector = &collector{disk: s.disk, catalog: s.catalog}
	s.installer = &installer{
		cfg:       cfg,
		disk:      s.disk,
		catalog:   s.catalog,
		collector: s.collector,
		fetcher:   newFetcher(cfg, s.disk),
		added:     wake.New(),
	}
	s.peers = &peerClient{cfg: cfg, disk: s.disk}
	s.puller = &puller{
		cfg:       cfg,
		disk:      s.disk,
		catalog:   s.catalog,
		collector: s.collector,
		installer: s.installer,
		peers:     s.peers,
	}
	s.tags = &tagReader{cfg: cfg, catalog: s.catalog}
	s.importer = &importer{
		cfg:       cfg,
		disk:      s.disk,
		catalog:   s.catalog,
		collector: s.collector,
		installer: s.installer,
		peers:     s.peers,
	}
	return s, nil
}

// Close cancels the running pulls and waits for them.
func (s *Store) Close() error {
	s.puller.flights.close()
	return errors.Join(s.catalog.flush(), s.lock.Close())
}

// FollowCluster makes every pull call f for the registries and logins of the cluster's settings. The
// node's own, in Config, take precedence. It must be called before the first pull.
func (s *Store) FollowCluster(f func() (map[string]Registry, []Auth)) { s.puller.cluster = f }

// SetPeers lets the store fetch layers from other nodes.
func (s *Store) SetPeers(p Peers) { s.peers.peers.Store(&p) }

// Arch returns the architecture of the store's images.
func (s *Store) Arch() string { return s.cfg.Arch }

// Added signals new images and new names of images. It supports one receiver; one signal may stand
// for several changes.
func (s *Store) Added() <-chan struct{} { return s.installer.added }

// List returns all images, ordered by their first name.
func (s *Store) List() []Image { return s.catalog.list() }

// Lookup returns the local image that ref refers to, and reports whether it exists. ref is a name,
// a name with digest, or an ID. The look-up counts as a use of the image.
func (s *Store) Lookup(ref string) (Image, bool) { return s.catalog.lookup(ref) }

// Imported returns the image that ref refers to if it was imported from an archive under that name.
// An administrator has then made it available to all pods on this node. A pulled image does not
// count, because the pull may have needed credentials.
func (s *Store) Imported(ref string) (Image, bool) {
	name, err := ParseReference(ref)
	if err != nil {
		return Image{}, false
	}
	return s.catalog.use(ref, func(r *record) bool {
		if name.Digest != "" {
			return len(r.Imported) > 0
		}
		return slices.Contains(r.Imported, name.tagged())
	})
}

// Permits reports whether a pod with the given logins may use an image without asking a registry. As in
// Kubernetes (KEP-2535), an image that was pulled with a login needs the same login, or the same Secret.
func (s *Store) Permits(img Image, creds ...Auth) bool {
	r := s.catalog.snapshot()[img.ID]
	return r != nil && s.cfg.permits(r, creds)
}

// Remember records that the pods of a template run an image. A template refers to one image at a time.
// Remember writes only if the image has changed.
func (s *Store) Remember(template Template, img Image) error {
	if last, ok := s.Remembered(template); ok && last.ID == img.ID {
		return nil
	}
	return s.catalog.change(func(images records) error {
		// A template that moves from another image takes no further room, and must not keep leading to that image.
		if images.remembered(template) == nil {
			if err := images.checkShare(template.Owner, s.catalog.cfg.MaxIndex); err != nil {
				return err
			}
		}
		images.remember(template, img.ID)
		return nil
	})
}

// Remembered returns the image that the pods of a template ran last, and reports whether it is still on
// the node.
func (s *Store) Remembered(template Template) (Image, bool) {
	r := s.catalog.snapshot().remembered(template)
	if r == nil {
		return Image{}, false
	}
	return s.catalog.lookup(r.ID)
}

// Pull makes the image that ref names present and returns it. It always asks the registry, but does
// not transfer blobs that are already present. It tries the registry's mirrors and then the registry;
// at each, the logins that belong to it: creds, the node's, the cluster's, then none. Concurrent calls
// for the same image share one pull, which continues as long as it makes progress and a caller waits.
//
// For an imported name, Pull returns the imported image, unless no node can provide it. Any tenant can make the node pull a name,
// perhaps from a registry of its own, and other namespaces' pods would then run that image.
func (s *Store) Pull(ctx context.Context, ref string, creds ...Auth) (Image, error) {
	var fetchErr error
	if s.Awaits(ref) {
		_, fetchErr = s.FetchImport(ctx, ref, false)
	}
	if img, ok := s.Imported(ref); ok {
		return img, nil
	}
	img, err := s.puller.pull(ctx, ref, creds)
	if err != nil && fetchErr != nil {
		err = fmt.Errorf("%w; before, %s", err, fetchErr.Error())
	}
	return img, err
}

// Progress returns how many bytes of the layers of an image that is being pulled are on the node, and
// their total size. Both are 0 while the layers are unknown.
func (s *Store) Progress(ref string) (done, total int64) { return s.puller.progress(ref) }

// Verify reads all of an image and reports whether it was damaged. It repairs the image from other nodes
// or from the registry, with the given logins. If that fails, it returns the error, and the next pull or
// import tries again. Containers that run from a damaged layer keep it until they restart.
func (s *Store) Verify(ctx context.Context, id string, logins []Auth) (damaged bool, err error) {
	return s.puller.verify(ctx, id, logins)
}

// Offer reports whether the store has the image ref. It does not count as a use.
func (s *Store) Offer(ref string) (Offered, bool) {
	r := s.catalog.snapshot().find(ref)
	if r == nil {
		return Offered{}, false
	}
	return Offered{ID: r.ID, Logins: r.Logins}, true
}

// Serve writes the part of an image that has a digest: a document, or the uncompressed tar of a layer.
func (s *Store) Serve(ctx context.Context, w io.Writer, id, digest string) error {
	r, release, err := s.catalog.holdImage(id)
	if err != nil {
		return err
	}
	defer release()
	if i := slices.IndexFunc(r.Layers, func(l layer) bool { return l.Diff == digest }); i >= 0 {
		return s.disk.writeTar(ctx, w, r.Layers[i])
	}
	if !slices.Contains(r.documents(), digest) {
		return apierr.New(apierr.ErrNotFound, "image %s has no part %s", id, digest)
	}
	raw, err := s.disk.readDocument(digest)
	if err != nil {
		return err
	}
	_, err = w.Write(raw)
	return err
}

// Export writes the named images as a tar archive that is an OCI layout and that docker load can read.
// Layers are uncompressed. An image given by name is exported with that name only, an image given by ID
// with all its tags.
func (s *Store) Export(ctx context.Context, w io.Writer, refs ...string) error {
	e := newExporter(s.disk, w)
	for _, ref := range refs {
		r, release, err := s.catalog.holdImage(ref)
		if err != nil {
			return err
		}
		err = e.image(ctx, r, ref)
		release()
		if err != nil {
			return fmt.Errorf("export image %s: %w", ref, err)
		}
	}
	return e.close()
}

// Missing checks that an image can be imported under a name, and returns the digests of the layers that
// the store lacks.
func (s *Store) Missing(name string, manifest, config []byte) ([]string, error) {
	return s.importer.missing(name, manifest, config)
}

// Stage stores an image without a name. It calls open for each layer that is missing or damaged, one at a
// time.
func (s *Store) Stage(
	ctx context.Context, manifest, config []byte, open func(digest string, size int64) (io.Reader, error),
) error {
	b, err := newBundle(manifest, config, s.cfg.OS, s.cfg.Arch)
	if err != nil {
		return err
	}
	return s.installer.stage(ctx, &upload{open: open}, b)
}

// SetImports replaces the store's copy of the cluster's list. It changes no image; ApplyImports does.
func (s *Store) SetImports(list []Import) { s.importer.setList(list) }

// Awaits reports whether ref is imported in the cluster, and the store does not have that import yet.
func (s *Store) Awaits(ref string) bool { return s.importer.awaits(ref) }

// FetchImport makes an image of the cluster's list present under its name. It fetches missing and damaged
// layers from other nodes. If thorough is set, it reads all of the layers that it has.
func (s *Store) FetchImport(ctx context.Context, ref string, thorough bool) (Image, error) {
	return s.importer.fetch(ctx, ref, thorough, map[string]bool{})
}

// FetchImports is FetchImport for several names, and returns the IDs of their images. It reads a shared
// layer once.
func (s *Store) FetchImports(ctx context.Context, refs []string, thorough bool) (map[string]bool, error) {
	ids := map[string]bool{}
	checked := map[string]bool{}
	for _, ref := range refs {
		img, err := s.importer.fetch(ctx, ref, thorough, checked)
		if err != nil {
			return nil, err
		}
		ids[img.ID] = true
	}
	return ids, nil
}

// ApplyImports removes the names that the cluster's list says were removed, and their images unless they
// are in use. Then it fetches the images that are wanted here or that replace an earlier import, while
// room returns true.
func (s *Store) ApplyImports(ctx context.Context, inUse func(Image) bool, room func() bool) error {
	return s.importer.apply(ctx, inUse, room)
}

// Remove removes the name ref from its image, and the image with its last name. If ref is an ID, it
// removes all names. It needs no free space. The caller must make sure that no container uses the image.
func (s *Store) Remove(ctx context.Context, ref string) error {
	if err := s.catalog.removeName(ref); err != nil {
		return err
	}
	return s.collector.finishRemoval(ctx)
}

// Collect removes the leftovers of pulls, and then pulled images that are not in use, least recently used
// first. Imported images stay. It needs no free space, and writes nothing unless an image has come into use
// or gone out of use.
func (s *Store) Collect(ctx context.Context, c Collection) (Collected, error) {
	done, err := s.collector.collect(ctx, c)
	return done, errors.Join(err, s.catalog.flush())
}

// Collectable returns the images that Collect would remove if space were never enough. It changes nothing.
func (s *Store) Collectable(inUse func(Image) bool) []Image {
	return slices.DeleteFunc(s.List(), func(img Image) bool { return inUse(img) || !s.catalog.removable(img.ID) })
}

// RemoveOldBuiltins removes the versions of built-in images that were replaced, except those for which
// inUse is true and those that were looked up within minAge, since a container may be about to start from
// them.
func (s *Store) RemoveOldBuiltins(ctx context.Context, minAge time.Duration, inUse func(Image) bool) error {
	return s.collector.collectBuiltins(ctx, minAge, inUse)
}

// Usage measures the disk usage of the store and its file system.
func (s *Store) Usage() (Usage, error) {
	u, err := s.disk.usage()
	if err != nil {
		return Usage{}, err
	}
	seen := map[string]bool{}
	for _, r := range s.catalog.snapshot() {
		for _, l := range r.Layers {
			if !seen[l.Chain] {
				u.Images += l.Bytes
			}
			seen[l.Chain] = true
		}
	}
	return u, nil
}
