package images

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// collector removes unused images, and deletes the files that nothing needs.
type collector struct {
	disk    *disk
	catalog *catalog
}

// collect implements Store.Collect, except that it does not write the index.
func (c *collector) collect(ctx context.Context, round Collection) (done Collected, err error) {
	unused := c.catalog.updateUses(round.InUse)
	done.Bytes, err = c.sweep(ctx, round.MinAge)
	if err != nil {
		return done, err
	}
	images := c.catalog.snapshot()
	size, _ := images.size("")
	excess := size - c.catalog.cfg.MaxIndex/4 // one namespace can fill half of the index, so begin well before
	for _, u := range unused {
		unusedFor := time.Since(u.at)
		fillsIndex := excess > 0 && unusedFor >= round.MinAge
		if !fillsIndex && !round.removes(unusedFor) {
			break
		}
		if err := c.drop(ctx, u, round.MinAge, &done); err != nil {
			return done, err
		}
		if c.catalog.snapshot()[u.id] == nil {
			excess -= images[u.id].size()
		}
	}
	return done, nil
}

// removes reports whether an image that has been unused for a time is to be removed.
func (c Collection) removes(unusedFor time.Duration) bool {
	switch {
	case unusedFor < c.MinAge:
		return false
	case c.MaxAge > 0 && unusedFor >= c.MaxAge:
		return true
	default:
		return c.Enough != nil && !c.Enough()
	}
}

// collectBuiltins implements Store.RemoveOldBuiltins.
func (c *collector) collectBuiltins(ctx context.Context, minAge time.Duration, inUse func(Image) bool) error {
	used := c.catalog.lastUses()
	for id, r := range c.catalog.snapshot() {
		replaced := r.Stamp != "" && len(r.Tags) == 0 && len(r.Digests) == 0
		if !replaced || time.Since(used[id]) < minAge || inUse(c.disk.image(r)) {
			continue
		}
		if err := c.drop(ctx, lastUse{id, used[id]}, minAge, &Collected{}); err != nil {
			return err
		}
	}
	return c.catalog.flush()
}

// drop removes an image and its files unless the catalog still needs it, and adds it to done.
func (c *collector) drop(ctx context.Context, u lastUse, minAge time.Duration, done *Collected) error {
	removed, err := c.catalog.removeUnused(u)
	if err != nil || !removed {
		return err
	}
	bytes, err := c.sweep(ctx, minAge)
	done.Images = append(done.Images, u.id)
	done.Bytes += bytes
	return err
}

// finishRemoval deletes the files of removed images, and then writes the index, for which there is space now.
func (c *collector) finishRemoval(ctx context.Context) error {
	_, err := c.sweep(ctx, 0)
	return errors.Join(err, c.catalog.flush())
}

// sweep deletes blobs and layers that no image refers to and no operation holds, and returns their size in
// bytes. It keeps everything newer than minAge, so that a pull that failed recently can be repeated with
// its layers.
func (c *collector) sweep(ctx context.Context, minAge time.Duration) (bytes int64, err error) {
	for _, dir := range []string{"blobs", "layers"} {
		entries, readErr := os.ReadDir(c.disk.path(dir))
		if !errors.Is(readErr, fs.ErrNotExist) {
			err = errors.Join(err, readErr)
		}
		needed := c.catalog.needed()
		for _, e := range entries {
			path := filepath.Join(c.disk.path(dir), e.Name())
			if needed[neededKey(path)] {
				continue
			}
			fi, statErr := e.Info()
			if statErr != nil {
				continue
			}
			// A file that a wrong clock has dated in the future would otherwise stay until that date.
			if time.Since(fi.ModTime()) >= minAge || wallclock.Ahead(fi.ModTime(), time.Now()) {
				n, discardErr := c.discard(ctx, path)
				bytes += n
				err = errors.Join(err, discardErr)
			}
		}
	}
	if err != nil {
		return bytes, fmt.Errorf("collect images: %w", err)
	}
	return bytes, nil
}

// discard deletes a blob or layer unless it is needed, and returns its size. It deletes in place, since
// even a rename can fail on a full disk. A layer's layer.json goes first, so that the rest is never taken
// for a layer.
func (c *collector) discard(ctx context.Context, path string) (int64, error) {
	unlock, ok := c.disk.locks.TryLock(path)
	if !ok {
		return 0, nil
	}
	defer unlock()
	bytes, err := treeSize(ctx, path)
	if err != nil {
		return 0, err
	}
	first := path
	if fi, err := os.Lstat(path); err == nil && fi.IsDir() {
		first = filepath.Join(path, layerFile)
	}
	deleted, err := c.catalog.deleteUnlessNeeded(path, first)
	if !deleted {
		return 0, err
	}
	if first == path {
		return bytes, nil
	}
	return bytes, os.RemoveAll(path)
}

// dropPacked deletes the blobs of the layers of b that are unpacked. After an error, that is left to the
// next sweep.
func (c *collector) dropPacked(ctx context.Context, b *bundle) {
	for i, chain := range b.chains() {
		blob := c.disk.blobPath(b.manifest.Layers[i].Digest)
		if exists(blob) && exists(filepath.Join(c.disk.layerDir(chain), recipeFile)) {
			_, _ = c.discard(ctx, blob)
		}
	}
}
