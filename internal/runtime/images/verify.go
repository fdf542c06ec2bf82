package images

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// verify implements Store.Verify.
func (p *puller) verify(ctx context.Context, id string, logins []Auth) (damaged bool, err error) {
	r, release, err := p.catalog.holdImage(id)
	if err != nil {
		return false, err
	}
	defer func() {
		release()
		if b, err := p.disk.readBundle(nil, r.Manifest); err == nil {
			p.collector.dropPacked(ctx, b)
		}
	}()
	damaged, err = p.disk.inspectImage(ctx, r)
	if err != nil || !damaged {
		return false, err
	}
	return true, p.repair(ctx, r, logins)
}

// repair replaces the damaged parts of an image from other nodes, or else by a pull.
func (p *puller) repair(ctx context.Context, r *record, logins []Auth) error {
	var failed error
	for _, ref := range slices.Concat([]string{r.ID}, r.Tags, r.Digests) {
		peers := p.peers.swarm(ref, logins)
		b, err := peers.bundle(ctx, r.Manifest)
		if err == nil {
			_, err = p.installer.storeParts(ctx, nil, b, naming{peers: peers})
		}
		if err == nil {
			return nil
		}
		failed = cmp.Or(failed, err)
	}
	if len(r.Imported) > 0 {
		return fmt.Errorf("%w; import the image again", failed)
	}
	names := r.Digests // a tag may have moved
	if r.Stamp != "" {
		names = r.Tags
	}
	for _, ref := range names {
		_, failed = p.pull(ctx, ref, logins)
		if failed == nil {
			break
		}
	}
	return failed
}

// inspectImage reads all documents and layers of an image, and marks the damaged layers; see inspect.
func (d *disk) inspectImage(ctx context.Context, r *record) (damaged bool, _ error) {
	_, err := d.readBundle(nil, r.Manifest)
	damaged = err != nil
	for _, l := range r.Layers {
		unlock, err := d.locks.Lock(ctx, d.layerDir(l.Chain))
		if err != nil {
			return false, err
		}
		have, err := d.inspect(ctx, l.Chain, true)
		unlock()
		if err != nil {
			return false, err
		}
		if have == nil {
			damaged = true
		}
	}
	return damaged, nil
}

// inspect returns a layer, or nil if it is missing or damaged. It compares the attributes of all files, and
// their contents if thorough is set or a file was modified. A damaged layer loses its layer.json, so that
// later calls know at once. The caller holds the layer's lock.
func (d *disk) inspect(ctx context.Context, chain string, thorough bool) (*layer, error) {
	l, err := d.readLayer(chain)
	if l == nil {
		return nil, err
	}
	dir := d.layerDir(chain)
	modified, err := compareAttributes(ctx, dir)
	compareContents := thorough || modified
	if err == nil && compareContents {
		err = d.writeTar(ctx, io.Discard, *l)
	}
	if err == nil {
		return l, nil
	}
	if ctx.Err() != nil || lacksResources(err) {
		return nil, err
	}
	err = os.Remove(filepath.Join(dir, layerFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !unwritable(err) {
		return nil, err
	}
	return nil, nil
}

// compareAttributes fails unless the files of the layer in dir have the attributes in its recipe.
// modified means that a file has another modification time.
func compareAttributes(ctx context.Context, dir string) (modified bool, err error) {
	err = eachPiece(ctx, dir, func(root *os.Root, p piece) error {
		if p.Attributes == nil {
			return nil
		}
		text, at, err := attributes(root, string(p.Name))
		if err != nil {
			return err
		}
		if !bytes.Equal(text, p.Attributes) {
			return errDamaged
		}
		if at != p.Modified {
			modified = true
		}
		return nil
	})
	return modified, err
}

// lacksResources reports whether err is about the machine, and so says nothing about the state of a layer.
func lacksResources(err error) bool {
	fullOrReadOnly := unwritable(err) && !errors.Is(err, unix.EIO) // EIO may mean that the layer is damaged
	return fullOrReadOnly || errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENOMEM)
}
