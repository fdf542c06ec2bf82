package images

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Verify reads all of an image and reports whether it was damaged. It repairs the image from other nodes or from the
// registry, with the given logins. If that fails, it returns the error, and the next pull or import
// tries again. Containers that run from a damaged layer keep it until they restart.
func (s *Store) Verify(ctx context.Context, id string, logins []Auth) (damaged bool, err error) {
	r, release := s.holdImage(id)
	if r == nil {
		return false, apierr.New(apierr.ErrNotFound, "image %s is not on this node", id)
	}
	defer func() {
		release()
		if b, err := s.readBundle(r.Manifest); err == nil {
			s.dropPacked(ctx, b)
		}
	}()
	if ok, err := s.sound(ctx, r, true); ok || err != nil {
		return false, err
	}
	for _, ref := range slices.Concat([]string{r.ID}, r.Tags, r.Digests) {
		peers := s.swarm(ref, logins)
		b, peerErr := s.bundleFrom(ctx, peers, r.Manifest)
		if peerErr == nil {
			_, peerErr = s.storeParts(ctx, nil, b, naming{peers: peers})
		}
		if peerErr == nil {
			return true, nil
		}
		if err == nil {
			err = peerErr
		}
	}
	if len(r.Imported) > 0 {
		return true, fmt.Errorf("%w; import the image again", err)
	}
	names := r.Digests // a tag may have moved
	if r.Stamp != "" {
		names = r.Tags
	}
	for _, ref := range names {
		if _, err = s.Pull(ctx, ref, logins...); err == nil {
			break
		}
	}
	return true, err
}

// sound reports whether the documents and layers of an image are undamaged.
func (s *Store) sound(ctx context.Context, r *record, thorough bool) (bool, error) {
	_, err := s.readBundle(r.Manifest)
	sound := err == nil
	for _, l := range r.Layers {
		unlock, err := s.locks.Lock(ctx, s.layerDir(l.Chain))
		if err != nil {
			return false, err
		}
		have, err := s.inspect(ctx, l.Chain, thorough)
		unlock()
		if err != nil {
			return false, err
		}
		sound = sound && have != nil
	}
	return sound, nil
}

// inspect returns a layer, or nil if it is missing or damaged. It compares the attributes of all files, and their contents
// if thorough is set or a file was modified. A damaged layer loses its layer.json, so that later calls know at once. The
// caller holds the layer's lock.
func (s *Store) inspect(ctx context.Context, chain string, thorough bool) (*layer, error) {
	l, err := s.readLayer(chain)
	if l == nil {
		return nil, err
	}
	dir := s.layerDir(chain)
	if s.keepsPacked(*l) {
		if thorough {
			err = writeRecipe(ctx, s.blobPath(l.Blob), dir, l.Diff)
		}
	} else {
		err = eachPiece(ctx, dir, func(root *os.Root, p piece) error {
			if p.Attributes == nil {
				return nil
			}
			text, modified, err := attributes(root, string(p.Name))
			if err == nil && !bytes.Equal(text, p.Attributes) {
				return errDamaged
			}
			thorough = thorough || modified != p.Modified
			return err
		})
		if err == nil && thorough {
			err = s.writeTar(ctx, io.Discard, *l)
		}
	}
	switch {
	case err == nil:
		return l, nil
	case ctx.Err() != nil, unwritable(err) && !errors.Is(err, unix.EIO), errors.Is(err, unix.EMFILE), errors.Is(err, unix.ENOMEM):
		return nil, err
	}
	if err := os.Remove(filepath.Join(dir, layerFile)); err != nil && !errors.Is(err, fs.ErrNotExist) && !unwritable(err) {
		return nil, err
	}
	return nil, nil
}

// convert gives the layers of the first version a recipe, so that the next sweep deletes their blobs. It runs once. A
// layer for which it fails keeps its blob, which Verify can unpack again.
func (s *Store) convert(ctx context.Context) {
	s.mu.Lock()
	images, done := s.images, s.converted
	s.converted = true
	s.mu.Unlock()
	for _, r := range images {
		for i := 0; !done && i < len(r.Layers); i++ {
			l := r.Layers[i]
			if unlock, ok := s.locks.TryLock(s.layerDir(l.Chain)); ok {
				if s.keepsPacked(l) {
					_ = writeRecipe(ctx, s.blobPath(l.Blob), s.layerDir(l.Chain), l.Diff)
				}
				unlock()
			}
		}
	}
}
