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
	"golang.org/x/sync/semaphore"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// source provides the contents of blobs, from a registry or an archive. The contents are not
// trusted.
type source interface {
	blob(ctx context.Context, d descriptor) (io.ReadCloser, error)
	retryable(err error) bool // reports whether a retry may help
}

// naming contains the names of an image, and says how to get it.
type naming struct {
	tags, digests []string
	imported      []string // names in the cluster's list of imports
	stamp         string   // set for a built-in image
	logins        []string // proofs of the login that the image needed; empty if all pods may use it
	peers         *swarm   // asked for layers before the source; may be nil
	thorough      bool     // see inspect

	// importing and checked, a set of chain IDs, are for inspectFor.
	importing bool
	checked   map[string]bool

	transfers *semaphore.Weighted // limits the image's concurrent transfers; set by addLayers
}

func errReserved(name string) error {
	return fmt.Errorf("the name %s is reserved for an image that the node makes itself: use another name", name)
}

// add makes the image b present under the given names and returns it. Each step creates only
// complete blobs and layers, so an interruption leaves nothing partial behind. src may be nil if there are peers.
func (s *Store) add(ctx context.Context, src source, b *bundle, n naming) (Image, error) {
	for _, tag := range n.tags {
		if _, reserved := s.cfg.Builtin[tag]; reserved && n.stamp == "" {
			return Image{}, errReserved(tag)
		}
	}
	defer s.dropPacked(ctx, b)
	defer s.hold(append(blobsOf(b), b.chains()...)...)()
	layers, err := s.storeParts(ctx, src, b, n)
	if err != nil {
		return Image{}, err
	}
	r := b.record(layers)
	for _, index := range b.indexes {
		r.Documents = append(r.Documents, digestOf(index))
	}
	if img, ok := s.known(r, n); ok {
		return img, nil
	}
	err = s.change(func(images map[string]*record) error {
		logins := admit(images[r.ID], n.logins)
		if old := images[r.ID]; old != nil {
			c := *old
			c.Layers, c.Documents = r.Layers, union(old.Documents, without(r.documents(), old.documents()))
			r = &c
		}
		r.Tags, r.Digests, r.Imported = union(r.Tags, n.tags), union(r.Digests, n.digests), union(r.Imported, n.imported)
		r.Stamp, r.Logins = cmp.Or(n.stamp, r.Stamp), logins
		for id, other := range images { // a pull takes a tag from an imported image, but the image stays imported
			c := *other
			c.Tags, c.Imported = without(other.Tags, n.tags), without(other.Imported, n.imported)
			images[id] = &c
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

// storeParts makes the layers and documents of b present, and replaces damaged ones.
func (s *Store) storeParts(ctx context.Context, src source, b *bundle, n naming) ([]layer, error) {
	if err := s.makeDirs(); err != nil {
		return nil, err
	}
	layers, err := s.addLayers(ctx, src, b, n)
	if err != nil {
		return nil, err
	}
	for _, doc := range append([][]byte{b.configRaw, b.manifestRaw}, b.indexes...) {
		if _, err := s.readDocument(digestOf(doc)); err == nil {
			continue
		}
		if err := (atomicfile.Options{TempDir: s.path("tmp")}).Write(s.blobPath(digestOf(doc)), doc, 0o600); err != nil {
			return nil, err
		}
	}
	return layers, nil
}

// dropPacked deletes the blobs of the layers of b that are unpacked. After an error, that is left to the next sweep.
func (s *Store) dropPacked(ctx context.Context, b *bundle) {
	for i, chain := range b.chains() {
		if path := s.blobPath(b.manifest.Layers[i].Digest); exists(path) && !s.keepsPacked(layer{Chain: chain}) {
			_, _ = s.discard(ctx, path)
		}
	}
}

// known returns the image if the index already contains it with all names, so that repeating a pull
// without changes writes nothing.
func (s *Store) known(r *record, n naming) (Image, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.images[r.ID]
	if old == nil || !slices.Equal(old.Layers, r.Layers) || n.stamp != "" && n.stamp != old.Stamp ||
		len(without(n.tags, old.Tags)) > 0 || len(without(n.digests, old.Digests)) > 0 ||
		len(without(n.imported, old.Imported)) > 0 || len(without(r.documents(), old.documents())) > 0 ||
		!slices.Equal(admit(old, n.logins), old.Logins) {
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
	for _, index := range b.indexes {
		out = append(out, digestOf(index))
	}
	return out
}

// addLayers makes all layers of b present, concurrently.
func (s *Store) addLayers(ctx context.Context, src source, b *bundle, n naming) ([]layer, error) {
	n.transfers = semaphore.NewWeighted(int64(s.cfg.Parallel))
	chains := b.chains()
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
			got, err := s.addLayer(ctx, src, n, want, func() ([]string, error) {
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
func (s *Store) addLayer(ctx context.Context, src source, n naming, want layer, below func() ([]string, error)) (layer, error) {
	unlock, err := s.locks.Lock(ctx, s.layerDir(want.Chain))
	if err != nil {
		return layer{}, err
	}
	defer unlock()
	if have, err := s.inspectFor(ctx, want.Chain, n); err != nil || have != nil {
		if have != nil {
			want = *have // it may have been unpacked from a different blob
		}
		return want, err
	}
	tmp, err := os.MkdirTemp(s.path("tmp"), "layer-")
	if err != nil {
		return layer{}, err
	}
	defer os.RemoveAll(tmp)
	fromPeer := filepath.Join(tmp, "tar")
	got, err := s.fetchAndUnpack(ctx, src, n, want, fromPeer, filepath.Join(tmp, "fs"))
	if err != nil {
		return layer{}, err
	}
	if len(got.bare) > 0 {
		lowers, err := below()
		if err != nil {
			return layer{}, err
		}
		if err := inherit(filepath.Join(tmp, "fs"), got.bare, lowers); err != nil {
			return layer{}, err
		}
	}
	err = s.inTurn(ctx, func() error { return errors.Join(completeRecipe(ctx, got.from, tmp), os.RemoveAll(fromPeer)) })
	if err != nil {
		return layer{}, err
	}
	if got.fetched {
		s.dropFetched(want.Blob)
	}
	want.Bytes = got.bytes
	return want, s.publishLayer(tmp, want)
}

// unpacked is a layer that has been unpacked and verified.
type unpacked struct {
	from    string   // the file with its tar
	fetched bool     // the file is a blob that was transferred for this layer
	bare    []string // directories whose attributes must be copied from the layers below
	bytes   int64
}

// fetchAndUnpack unpacks the layer into dir: from its blob if that is on disk and intact, else from a peer's tar, which it
// writes to fromPeer, else from the source, if possible while the blob arrives.
func (s *Store) fetchAndUnpack(ctx context.Context, src source, n naming, want layer, fromPeer, dir string) (got unpacked, err error) {
	if err := n.transfers.Acquire(ctx, 1); err != nil {
		return got, err
	}
	defer n.transfers.Release(1)
	fromFile := func() (err error) {
		got.bare, got.bytes, err = unpackFile(ctx, got.from, dir, want.Diff)
		return err
	}
	got.from = s.blobPath(want.Blob)
	if exists(got.from) {
		if err = s.inTurn(ctx, fromFile); err == nil || ctx.Err() != nil || s.intact(want.Blob) {
			return got, err
		}
		if err := os.RemoveAll(got.from); err != nil {
			return got, err
		}
	}
	if n.peers != nil {
		if err = s.inTurn(ctx, func() error { return n.peers.layer(ctx, want, fromPeer) }); err == nil {
			got.from = fromPeer
		}
	}
	done := false
	if got.from != fromPeer && src != nil {
		d := descriptor{Digest: want.Blob, Size: want.BlobSize, MediaType: want.MediaType}
		got.fetched, err = s.fetch(ctx, src, d, func(ctx context.Context, blob io.Reader) {
			var err error // only an error with the verified blob counts
			got.bare, got.bytes, err = unpack(ctx, blob, dir, want.Diff)
			done = err == nil
		})
	}
	if err == nil && !done {
		err = s.inTurn(ctx, fromFile)
	}
	return got, err
}

// dropFetched deletes a blob before its layer is synced, so that the disk need not write both, unless another layer or
// operation holds the blob. dropPacked deletes the blobs that stay.
func (s *Store) dropFetched(digest string) {
	f, err := os.Open(s.blobPath(digest))
	if err != nil {
		return
	}
	defer f.Close() // frees the blocks, which takes too long for the lock
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held[digest] == 1 {
		_ = os.Remove(f.Name())
	}
}

// inTurn runs work that takes processor time or much disk space, of which the store allows Config.Parallel at once. One turn is
// never given to work that waits for a registry: one slow registry would hold up all other images.
func (s *Store) inTurn(ctx context.Context, work func() error) error {
	if err := s.work.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.work.Release(1)
	return work()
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
