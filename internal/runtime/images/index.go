package images

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

const (
	indexFile   = "index.json"
	indexCopy   = "index.copy.json" // replaces a damaged index, since the blobs do not tell the images' names
	indexFormat = 1
)

// index is the contents of the index file, which lists the images. An image exists as soon as the
// index contains it.
type index struct {
	Format int                `json:"format"`
	Images map[string]*record `json:"images"`
}

// record is one image in the index.
type record struct {
	ID        string          `json:"id"`
	Manifest  string          `json:"manifest"` // digest of the manifest it was pulled with; the blob is kept
	MediaType string          `json:"mediaType"`
	Documents []string        `json:"documents,omitempty"` // further manifests and indexes, which prove Digests to other nodes
	Tags      []string        `json:"tags,omitempty"`
	Digests   []string        `json:"digests,omitempty"`
	Imported  []string        `json:"imported,omitempty"`  // names under which it was imported
	Stamp     string          `json:"stamp,omitempty"`     // of the files from which a built-in image was made
	Logins    []string        `json:"logins,omitempty"`    // see proofs; empty if all pods may use the image
	Templates []string        `json:"templates,omitempty"` // see Remember
	Size      int64           `json:"size"`
	Layers    []layer         `json:"layers"` // bottom first
	Config    ContainerConfig `json:"config"`
	Created   time.Time       `json:"created"`
}

// layer is an unpacked layer, as stored in an image's record and in the layer's own layer.json.
type layer struct {
	Format    int    `json:"format"`
	Chain     string `json:"chain"`     // chain ID: digest of this layer and all below
	Diff      string `json:"diff"`      // digest of the uncompressed tar
	Blob      string `json:"blob"`      // digest of the blob it was unpacked from
	BlobSize  int64  `json:"blobSize"`  // of the blob
	MediaType string `json:"mediaType"` // of the blob
	Bytes     int64  `json:"bytes"`     // unpacked
}

// called reports whether name refers to r.
func (r *record) called(name Reference) bool {
	if name.Digest != "" {
		return slices.Contains(r.Digests, name.Name()+"@"+name.Digest)
	}
	return slices.Contains(r.Tags, name.tagged())
}

// documents returns the digests of the config, manifests and indexes of r.
func (r *record) documents() []string { return append([]string{r.ID, r.Manifest}, r.Documents...) }

// without returns a copy of r without a complete name.
func (r *record) without(name string) *record {
	c, gone := *r, []string{name}
	c.Tags, c.Digests, c.Imported = without(r.Tags, gone), without(r.Digests, gone), without(r.Imported, gone)
	return &c
}

// errNewer is wrapped by the error about a file of a newer version.
var errNewer = fmt.Errorf("this version supports only format %d", indexFormat)

// load reads the index, else its copy, and else finds the images without their names. It drops images whose config or
// layers are missing.
func (s *Store) load() error {
	images, err := readIndex(s.path(indexFile))
	if errors.Is(err, errNewer) {
		return err
	}
	copied, copyErr := readIndex(s.path(indexCopy))
	s.unsaved = err != nil || !reflect.DeepEqual(images, copied)
	if err != nil {
		if images = copied; copyErr != nil {
			images = s.scan()
		}
	}
	now := time.Now()
	for id, r := range images {
		config, err := os.Stat(s.blobPath(id))
		if err != nil || slices.ContainsFunc(r.Layers, func(l layer) bool { return !exists(s.layerDir(l.Chain)) }) {
			delete(images, id)
			s.unsaved = true
			continue
		}
		s.used[id], s.busy[id] = now, config.ModTime().Equal(stillUsed)
		if !s.busy[id] && config.ModTime().Before(now) {
			s.used[id] = config.ModTime()
		}
	}
	s.images = images
	return nil
}

func exists(path string) bool { _, err := os.Lstat(path); return err == nil }

// scan returns the images whose manifest, config and layers are on disk. They have no names, but their layers stay for the
// containers that run from them, and for the next pull.
func (s *Store) scan() map[string]*record {
	images := map[string]*record{}
	entries, _ := os.ReadDir(s.path("blobs")) // unreadable blobs belong to no image
	for _, e := range entries {
		b, err := s.readBundle("sha256:" + e.Name())
		if err != nil {
			continue // not a manifest
		}
		var layers []layer
		for _, chain := range b.chains() {
			if l, err := s.readLayer(chain); err == nil && l != nil {
				layers = append(layers, *l)
			}
		}
		if r := b.record(layers); len(layers) == len(b.manifest.Layers) {
			r.Logins = []string{"unknown"} // until a registry has given the image again
			images[r.ID] = r
		}
	}
	return images
}

// readBundle returns the stored documents of the image with a manifest.
func (s *Store) readBundle(digest string) (*bundle, error) {
	raw, err := s.readDocument(digest)
	if err != nil {
		return nil, err
	}
	var m manifest
	if err := json.Unmarshal(raw, &m); err != nil {
		return nil, fmt.Errorf("parse manifest: %w", err)
	}
	config, err := s.readDocument(m.Config.Digest)
	if err != nil {
		return nil, err
	}
	return newBundle(raw, config, s.cfg.OS, "")
}

// readDocument returns a stored manifest, index or config, after verifying it.
func (s *Store) readDocument(digest string) ([]byte, error) {
	if !validDigest(digest) {
		return nil, fmt.Errorf("%q is not a sha256 digest", digest)
	}
	f, err := os.Open(s.blobPath(digest))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, maxDocument))
	if err == nil && digestOf(raw) != digest {
		return nil, fmt.Errorf("%s: %w", f.Name(), errDamaged)
	}
	return raw, err
}

func readIndex(path string) (map[string]*record, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var x index
	err = json.Unmarshal(data, &x)
	if x.Format > indexFormat {
		return nil, fmt.Errorf("%s has format %d, but %w", path, x.Format, errNewer)
	}
	if err != nil || x.Format != indexFormat || x.Images == nil {
		return nil, fmt.Errorf("%s is damaged", path)
	}
	for id, r := range x.Images {
		if r == nil || r.ID != id ||
			slices.ContainsFunc(r.Layers, func(l layer) bool { return !validDigest(l.Chain) || !validDigest(l.Blob) }) ||
			slices.ContainsFunc(r.documents(), func(d string) bool { return !validDigest(d) }) {
			return nil, fmt.Errorf("%s is damaged at image %q", path, id)
		}
	}
	return x.Images, nil
}

// writeIndex writes the index and its copy. The caller holds commits.
func (s *Store) writeIndex(images map[string]*record) error {
	data, err := json.Marshal(index{Format: indexFormat, Images: images})
	for _, name := range []string{indexCopy, indexFile} {
		if err == nil {
			err = atomicfile.Write(s.path(name), data, 0o600)
		}
	}
	if s.unsaved = err != nil; err != nil {
		return fmt.Errorf("write image index: %w", err)
	}
	return nil
}

// flush writes the index if it is outdated. If the disk takes no writes, that is left to the next call.
func (s *Store) flush() error {
	s.commits.Lock()
	defer s.commits.Unlock()
	if !s.unsaved {
		return nil
	}
	if err := s.writeIndex(s.images); !unwritable(err) { // images changes only under commits
		return err
	}
	return nil
}

// syncTree makes all files below dir durable by syncing the whole file system.
func syncTree(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err = unix.Syncfs(int(d.Fd())); err != nil {
		err = fmt.Errorf("sync file system of %s: %w", dir, err)
	}
	return errors.Join(err, d.Close())
}
