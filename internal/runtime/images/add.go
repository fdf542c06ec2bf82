package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// source provides the contents of blobs, from a registry or an archive. The contents are not
// trusted.
type source interface {
	blob(ctx context.Context, d descriptor) (io.ReadCloser, error)
	retryable(err error) bool // reports whether a retry may help
}

// naming contains the names of an image.
type naming struct {
	tags, digests []string
	imported      bool     // the names come from an archive
	stamp         string   // set for a built-in image
	logins        []string // proofs of the login that the image needed; empty if all pods may use it
}

// add makes the image b present under the given names and returns it. Each step creates only
// complete blobs and layers, so an interruption leaves nothing partial behind.
func (s *Store) add(ctx context.Context, src source, b *bundle, n naming) (Image, error) {
	for _, tag := range n.tags {
		if _, reserved := s.cfg.Builtin[tag]; reserved && n.stamp == "" {
			return Image{}, fmt.Errorf("the name %s is reserved for an image that the node makes itself: use another name", tag)
		}
	}
	if err := s.makeDirs(); err != nil {
		return Image{}, err
	}
	chains := b.chains()
	release := s.hold(append(blobsOf(b), chains...)...)
	defer release()
	layers, err := s.addLayers(ctx, src, b, chains)
	if err != nil {
		return Image{}, err
	}
	for _, doc := range [][]byte{b.configRaw, b.manifestRaw} {
		if err := s.storeDocument(doc); err != nil {
			return Image{}, err
		}
	}
	r := b.record(layers)
	if img, ok := s.known(r, n); ok {
		return img, nil
	}
	err = s.change(func(images map[string]*record) error {
		logins := admit(images[r.ID], n.logins)
		if old := images[r.ID]; old != nil {
			c := *old
			c.Layers = r.Layers
			r = &c
		}
		r.Tags, r.Digests = union(r.Tags, n.tags), union(r.Digests, n.digests)
		r.Stamp, r.Logins = cmp.Or(n.stamp, r.Stamp), logins
		if n.imported {
			r.Imported = union(r.Imported, n.tags)
		}
		for id, other := range images {
			if id != r.ID && slices.ContainsFunc(n.tags, func(t string) bool { return slices.Contains(other.Tags, t) }) {
				c := *other
				c.Tags, c.Imported = without(other.Tags, n.tags), without(other.Imported, n.tags)
				images[id] = &c
			}
		}
		images[r.ID] = r
		return nil
	})
	if err != nil {
		return Image{}, err
	}
	s.added.Send() // a pending signal covers any number of images
	s.mu.Lock()
	defer s.mu.Unlock()
	s.useLocked(r.ID)
	return s.image(r), nil
}

// known returns the image if the index already contains it with all names, so that repeating a pull
// without changes writes nothing.
func (s *Store) known(r *record, n naming) (Image, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.images[r.ID]
	if old == nil || !slices.Equal(old.Layers, r.Layers) || n.stamp != "" && n.stamp != old.Stamp ||
		len(without(n.tags, old.Tags)) > 0 || len(without(n.digests, old.Digests)) > 0 ||
		n.imported && len(without(n.tags, old.Imported)) > 0 || !slices.Equal(admit(old, n.logins), old.Logins) {
		return Image{}, false
	}
	s.useLocked(r.ID)
	return s.image(old), true
}

func blobsOf(b *bundle) []string {
	out := []string{b.manifestDigest, b.manifest.Config.Digest}
	for _, l := range b.manifest.Layers {
		out = append(out, l.Digest)
	}
	return out
}

// addLayers makes all layers of b present, concurrently.
func (s *Store) addLayers(ctx context.Context, src source, b *bundle, chains []string) ([]layer, error) {
	layers := make([]layer, len(chains))
	done := make([]chan struct{}, len(chains))
	for i := range done {
		done[i] = make(chan struct{})
	}
	g, ctx := errgroup.WithContext(ctx)
	for i, d := range b.manifest.Layers {
		want := layer{
			Format: indexFormat, Chain: chains[i], Diff: b.config.RootFS.DiffIDs[i],
			Blob: d.Digest, BlobSize: d.Size, MediaType: d.MediaType,
		}
		below := chains[:i]
		g.Go(func() error {
			got, err := s.addLayer(ctx, src, want, func() ([]string, error) {
				for _, c := range done[:i] {
					if !wake.Wait(ctx, c, nil) {
						return nil, ctx.Err()
					}
				}
				return s.lowers(below), nil
			})
			if err != nil {
				return fmt.Errorf("layer %s: %w", want.Blob, err)
			}
			layers[i] = got
			close(done[i])
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return layers, nil
}

// lowers returns the directories of layers, topmost first; chains lists the layers bottom first. It
// omits the layers below a layer whose root is opaque, because overlayfs merges the roots of all
// layers that it is given.
func (s *Store) lowers(chains []string) []string {
	var out []string
	for _, c := range slices.Backward(chains) {
		dir := filepath.Join(s.layerDir(c), "fs")
		if out = append(out, dir); isOpaque(dir) {
			break
		}
	}
	return out
}

// addLayer makes one layer present. below waits for the layers under it and returns their
// directories. During that wait, addLayer holds only its own layer's lock, so waits go only
// downwards and cannot deadlock.
func (s *Store) addLayer(ctx context.Context, src source, want layer, below func() ([]string, error)) (layer, error) {
	unlock, err := s.locks.lock(ctx, s.layerDir(want.Chain))
	if err != nil {
		return layer{}, err
	}
	defer unlock()
	if have, err := s.readLayer(want.Chain); err != nil || have != nil {
		if have != nil {
			// The layer may have been unpacked from a different blob, which must be kept too.
			want = *have
		}
		return want, err
	}
	tmp, err := os.MkdirTemp(s.path("tmp"), "layer-")
	if err != nil {
		return layer{}, err
	}
	defer os.RemoveAll(tmp)
	bare, err := s.fetchAndUnpack(ctx, src, &want, filepath.Join(tmp, "fs"))
	if err != nil {
		return layer{}, err
	}
	if len(bare) > 0 {
		lowers, err := below()
		if err != nil {
			return layer{}, err
		}
		if err := inherit(filepath.Join(tmp, "fs"), bare, lowers); err != nil {
			return layer{}, err
		}
	}
	return want, s.publishLayer(tmp, want)
}

// fetchAndUnpack unpacks the layer into dir. It returns the directories whose attributes must be
// copied from the layers below. If a blob that is already on disk is damaged, it is fetched again,
// once.
func (s *Store) fetchAndUnpack(ctx context.Context, src source, want *layer, dir string) ([]string, error) {
	if err := s.work.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.work.Release(1)
	for {
		fresh, err := s.fetch(ctx, src, descriptor{Digest: want.Blob, Size: want.BlobSize, MediaType: want.MediaType})
		if err != nil {
			return nil, err
		}
		bare, bytes, err := unpackFile(ctx, s.blobPath(want.Blob), dir, want.Diff)
		if err == nil {
			want.Bytes = bytes
			return bare, nil
		}
		if fresh || ctx.Err() != nil || s.intact(want.Blob) {
			return nil, err
		}
		if err := errors.Join(os.RemoveAll(dir), os.Remove(s.blobPath(want.Blob))); err != nil {
			return nil, err
		}
	}
}

// intact reports whether a blob on disk still matches its digest.
func (s *Store) intact(digest string) bool {
	f, err := os.Open(s.blobPath(digest))
	if err != nil {
		return false
	}
	defer f.Close()
	got, err := digestAll(f)
	return err == nil && got == digest
}

func union(a, b []string) []string {
	out := slices.Concat(a, b)
	slices.Sort(out)
	return slices.Compact(out)
}

func without(a, drop []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(drop, s) })
}
