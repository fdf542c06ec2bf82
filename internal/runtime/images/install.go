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
	thorough      bool     // see disk.inspect

	// importing and checked, a set of chain IDs, are for installer.inspect.
	importing bool
	checked   map[string]bool

	// These limit the image's concurrent transfers, and inspections of present layers. addLayers sets them. They are separate, because
	// an inspection holds the lock of a layer that other images share, and so must not wait for a registry.
	transfers, inspections *semaphore.Weighted
}

func errReserved(name string) error {
	return fmt.Errorf("the name %s is reserved for an image that the node makes itself: use another name", name)
}

// installer makes images present: it fetches and unpacks their layers, and enters them into the catalog.
type installer struct {
	cfg       *Config
	disk      *disk
	catalog   *catalog
	collector *collector
	fetcher   *fetcher
	added     wake.Signal // signals new images or names
}

// add makes the image b present under the given names and returns it. Each step creates only complete blobs
// and layers, so an interruption leaves nothing partial behind. src may be nil if there are peers.
func (in *installer) add(ctx context.Context, src source, b *bundle, n naming) (Image, error) {
	for _, tag := range n.tags {
		if _, reserved := in.cfg.Builtin[tag]; reserved && n.stamp == "" {
			return Image{}, errReserved(tag)
		}
	}
	owner := ownerOf(ctx)
	if err := in.checkRoom(in.catalog.snapshot(), owner, b, n); err != nil {
		return Image{}, err
	}
	release := in.hold(ctx, b)
	defer release()
	layers, err := in.storeParts(ctx, src, b, n)
	if err != nil {
		return Image{}, err
	}
	r := b.record(layers)
	r.Owner = owner
	for _, index := range b.indexes {
		r.Documents = append(r.Documents, digestOf(index))
	}
	unchanged := func(old *record) bool { return old.covers(r, n) }
	if img, ok := in.catalog.use(r.ID, unchanged); ok {
		return img, nil // repeating a pull writes nothing
	}
	err = in.catalog.change(func(images records) error {
		if err := in.checkRoom(images, owner, b, n); err != nil { // other pulls may have taken the room meanwhile
			return err
		}
		old := images[r.ID]
		r = images.enter(r, n)
		if old != nil {
			r.chargeGuest(owner, old)
		}
		return nil
	})
	if err != nil {
		return Image{}, err
	}
	in.added.Send() // a pending signal covers any number of images
	in.catalog.touch(r.ID)
	return in.disk.image(r), nil
}

// checkRoom refuses a new image whose record is too large. It also refuses to pull a new image, a new name or with a new login
// for an owner whose share of the index is full.
func (in *installer) checkRoom(images records, owner string, b *bundle, n naming) error {
	old := images[b.manifest.Config.Digest]
	if old != nil && old.hasNames(n) && !old.gainsLogins(n) {
		return nil
	}
	isPull := !n.importing && len(n.imported) == 0 && n.stamp == ""
	if err := images.checkShare(owner, in.cfg.MaxIndex); err != nil && isPull {
		return err
	}
	if old != nil {
		return nil
	}
	return b.checkRecordSize()
}

// hold protects the blobs and layers of b. release also deletes the blobs of the layers that are unpacked
// by then.
func (in *installer) hold(ctx context.Context, b *bundle) (release func()) {
	unhold := in.catalog.hold(append(blobsOf(b), b.chains()...)...)
	return func() {
		unhold()
		in.collector.dropPacked(ctx, b)
	}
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

// covers reports whether entering next with the names n would leave r as it is.
func (r *record) covers(next *record, n naming) bool {
	if n.stamp != "" && n.stamp != r.Stamp {
		return false
	}
	hasContent := slices.Equal(r.Layers, next.Layers) && containsAll(r.documents(), next.documents())
	return hasContent && r.hasNames(n) && slices.Equal(admit(r, n.logins), r.Logins)
}

func (r *record) gainsLogins(n naming) bool { return len(admit(r, n.logins)) > len(r.Logins) }

func (r *record) hasNames(n naming) bool {
	return containsAll(r.Tags, n.tags) && containsAll(r.Digests, n.digests) && containsAll(r.Imported, n.imported)
}

// enter adds an image with the names n, which other images lose, and returns its record. Only an import takes an imported name:
// a pull may have begun before the import.
func (all records) enter(fresh *record, n naming) *record {
	if len(n.imported) == 0 {
		n.tags = slices.DeleteFunc(slices.Clone(n.tags), func(tag string) bool { return all.importedAs(tag) != nil })
	}
	old := all[fresh.ID]
	r := *fresh
	if old != nil {
		r = *old
		r.Layers = fresh.Layers
		r.Documents = union(old.Documents, without(fresh.documents(), old.documents()))
	}
	r.Tags = union(r.Tags, n.tags)
	r.Digests = union(r.Digests, n.digests)
	r.Imported = union(r.Imported, n.imported)
	r.Stamp = cmp.Or(n.stamp, r.Stamp)
	r.Logins = admit(old, n.logins)
	for id, other := range all {
		c := *other
		c.Tags = without(other.Tags, n.tags)
		c.Former = union(other.Former, without(other.Tags, c.Tags))
		c.Imported = without(other.Imported, n.imported)
		all[id] = &c
	}
	all[r.ID] = &r
	return &r
}

// storeParts makes the layers and documents of b present, and replaces damaged ones.
func (in *installer) storeParts(ctx context.Context, src source, b *bundle, n naming) ([]layer, error) {
	if err := in.disk.makeDirs(); err != nil {
		return nil, err
	}
	layers, err := in.addLayers(ctx, src, b, n)
	if err != nil {
		return nil, err
	}
	for _, doc := range append([][]byte{b.configRaw, b.manifestRaw}, b.indexes...) {
		if err := in.disk.writeDocument(doc); err != nil {
			return nil, err
		}
	}
	return layers, nil
}

// stage stores an image without a name. It fetches the missing layers one by one before it calls add,
// where the layers that wait for their turn at src would count as stalled.
func (in *installer) stage(ctx context.Context, src *upload, b *bundle) error {
	if err := in.disk.makeDirs(); err != nil {
		return err
	}
	release := in.hold(ctx, b)
	defer release()
	for i, chain := range b.chains() {
		blob := b.manifest.Layers[i]
		unlock, err := in.disk.locks.Lock(ctx, in.disk.layerDir(chain))
		if err != nil {
			return err
		}
		have, err := in.inspect(ctx, chain, naming{importing: true, thorough: true})
		unlock()
		if have == nil && err == nil {
			_, err = in.fetcher.fetch(ctx, src, blob, nil)
		}
		if err != nil {
			return fmt.Errorf("layer %s: %w", blob.Digest, err)
		}
	}
	img, err := in.add(ctx, src, b, naming{importing: true})
	if err != nil {
		return err
	}
	in.catalog.stage(img.ID)
	return nil
}

// inspect is disk.inspect, but an import accepts the layers of staged images, and those in n.checked, as they
// are. The images of an archive often share large layers, which would otherwise be read again for each image.
func (in *installer) inspect(ctx context.Context, chain string, n naming) (*layer, error) {
	if n.importing && (n.checked[chain] || in.catalog.hasStagedLayer(chain)) {
		return in.disk.readLayer(chain)
	}
	return in.disk.inspect(ctx, chain, n.thorough)
}

// addLayers makes all layers of b present, concurrently.
func (in *installer) addLayers(ctx context.Context, src source, b *bundle, n naming) ([]layer, error) {
	n.transfers = semaphore.NewWeighted(int64(in.cfg.Parallel))
	n.inspections = semaphore.NewWeighted(int64(in.cfg.Parallel))
	chains := b.chains()
	layers := make([]layer, len(chains))
	done := make([]chan struct{}, len(chains))
	for i := range done {
		done[i] = make(chan struct{})
	}
	g, ctx := errgroup.WithContext(ctx)
	for i, d := range b.manifest.Layers {
		want := layer{
			Format:    indexFormat,
			Chain:     chains[i],
			Diff:      b.config.RootFS.DiffIDs[i],
			Blob:      d.Digest,
			BlobSize:  d.Size,
			MediaType: d.MediaType,
		}
		below := chains[:i]
		g.Go(func() error {
			got, err := in.addLayer(ctx, src, n, want, func() ([]string, error) {
				for _, c := range done[:i] {
					if !wake.Wait(ctx, c, nil) {
						return nil, ctx.Err()
					}
				}
				return in.disk.lowers(below), nil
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

// addLayer makes one layer present. below waits for the layers under it and returns their
// directories. During that wait, addLayer holds only its own layer's lock, so waits go only
// downwards and cannot deadlock.
func (in *installer) addLayer(
	ctx context.Context, src source, n naming, want layer, below func() ([]string, error),
) (layer, error) {
	unlock, err := in.disk.locks.Lock(ctx, in.disk.layerDir(want.Chain))
	if err != nil {
		return layer{}, err
	}
	defer unlock()
	if err := n.inspections.Acquire(ctx, 1); err != nil {
		return layer{}, err
	}
	have, err := in.inspect(ctx, want.Chain, n)
	n.inspections.Release(1)
	if err != nil {
		return layer{}, err
	}
	if have != nil {
		// The chain ID of a bottom layer is its diff ID, so a config could name the top of another image's chain there.
		if have.Diff != want.Diff {
			return layer{}, fmt.Errorf("%w: wanted uncompressed digest %s, got %s", errDamaged, want.Diff, have.Diff)
		}
		return *have, nil // it may have been unpacked from a different blob
	}
	tmp, err := os.MkdirTemp(in.disk.path("tmp"), "layer-")
	if err != nil {
		return layer{}, err
	}
	defer os.RemoveAll(tmp)
	fromPeer := filepath.Join(tmp, "tar")
	got, err := in.fetchAndUnpack(ctx, src, n, want, fromPeer, filepath.Join(tmp, "fs"))
	if err != nil {
		return layer{}, err
	}
	if got.bare != "" {
		lowers, err := below()
		if err != nil {
			return layer{}, err
		}
		if err := inherit(filepath.Join(tmp, "fs"), got.bare, lowers); err != nil {
			return layer{}, err
		}
	}
	err = in.fetcher.inTurn(ctx, func() error { return errors.Join(completeRecipe(ctx, got.from, tmp), os.RemoveAll(fromPeer)) })
	if err != nil {
		return layer{}, err
	}
	if got.fetched {
		in.catalog.dropFetched(want.Blob)
	}
	want.Bytes = got.bytes
	return want, in.disk.publishLayer(tmp, want)
}

// unpacked is a layer that has been unpacked and verified.
type unpacked struct {
	from    string // the file with its tar
	fetched bool   // the file is a blob that was transferred for this layer
	bare    string // the file with the directories whose attributes must be copied from the layers below, or ""
	bytes   int64
}

// fetchAndUnpack unpacks the layer into dir: from its blob if that is on disk and intact, else from a
// peer's tar, which it writes to fromPeer, else from the source, if possible while the blob arrives.
func (in *installer) fetchAndUnpack(
	ctx context.Context, src source, n naming, want layer, fromPeer, dir string,
) (got unpacked, err error) {
	if err := n.transfers.Acquire(ctx, 1); err != nil {
		return got, err
	}
	defer n.transfers.Release(1)
	fromFile := func() (err error) {
		got.bare, got.bytes, err = unpackFile(ctx, got.from, dir, want.Diff)
		return err
	}
	got.from = in.disk.blobPath(want.Blob)
	if exists(got.from) {
		err = in.fetcher.inTurn(ctx, fromFile)
		if err == nil || ctx.Err() != nil || in.disk.intact(want.Blob) {
			return got, err
		}
		if err := os.RemoveAll(got.from); err != nil {
			return got, err
		}
	}
	if n.peers != nil {
		err = in.fetcher.inTurn(ctx, func() error { return n.peers.layer(ctx, want, fromPeer) })
		if err == nil {
			got.from = fromPeer
		}
	}
	done := false
	if got.from != fromPeer && src != nil {
		d := descriptor{Digest: want.Blob, Size: want.BlobSize, MediaType: want.MediaType}
		got.fetched, err = in.fetcher.fetch(ctx, src, d, func(ctx context.Context, blob io.Reader) {
			var err error // only an error with the verified blob counts
			got.bare, got.bytes, err = unpack(ctx, blob, dir, want.Diff)
			done = err == nil
		})
	}
	if err == nil && !done {
		err = in.fetcher.inTurn(ctx, fromFile)
	}
	return got, err
}
