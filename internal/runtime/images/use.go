package images

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// This file has the catalog's records of use, which decide what garbage collection may delete.

// stillUsed is the modification time of the config of an image that is in use. The config of another image
// has the time of the last use. A running container thus causes no writes, and a full disk can record a
// use.
var stillUsed = time.Unix(0, 0)

// lastUse is the time at which an image was last used.
type lastUse struct {
	id string
	at time.Time
}

// use returns the image that ref refers to and records that it is used now. It returns false, and records
// nothing, if there is no such image or if accept refuses it. A nil accept accepts every image.
func (c *catalog) use(ref string, accept func(*record) bool) (Image, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.images.find(ref)
	if r == nil {
		return Image{}, false
	}
	if accept != nil && !accept(r) {
		return Image{}, false
	}
	c.touchLocked(r.ID)
	return c.disk.image(r), true
}

// lookup implements Store.Lookup. It does not find a built-in image whose program has changed.
func (c *catalog) lookup(ref string) (Image, bool) {
	b, builtin := c.cfg.builtin(ref)
	if !builtin {
		return c.use(ref, nil)
	}
	stamp := b.stamp()
	return c.use(ref, func(r *record) bool { return r.Stamp == stamp })
}

// touch records that an image is used now.
func (c *catalog) touch(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.touchLocked(id)
}

func (c *catalog) touchLocked(id string) {
	if c.images[id] != nil {
		c.used[id] = time.Now()
		c.saveUseLocked(id, true)
	}
}

// saveUseLocked records on disk that an image has come into use or gone out of use. After a failure, the next
// call tries again.
func (c *catalog) saveUseLocked(id string, busy bool) {
	if c.busy[id] == busy {
		return
	}
	at := stillUsed
	if !busy {
		at = c.used[id]
	}
	if err := os.Chtimes(c.disk.blobPath(id), at, at); err == nil {
		c.busy[id] = busy
	}
}

// lastUses returns the time of each image's last use, by ID.
func (c *catalog) lastUses() map[string]time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.used)
}

// updateUses records which images are in use, and returns the others, least recently used first.
func (c *catalog) updateUses(inUse func(Image) bool) []lastUse {
	before := c.lastUses() // a look-up during inUse must protect its image
	var out []lastUse
	for _, img := range c.list() {
		busy := inUse != nil && inUse(img)
		at, known := before[img.ID]
		c.mu.Lock()
		if busy {
			c.touchLocked(img.ID)
		} else if known && at.Equal(c.used[img.ID]) {
			c.saveUseLocked(img.ID, false)
			out = append(out, lastUse{img.ID, at})
		}
		c.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b lastUse) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.id, b.id)) })
	return out
}

// protectedLocked reports whether an unused image must stay.
func (c *catalog) protectedLocked(r *record) bool {
	imported := len(r.Imported) > 0 || c.stagedLocked(r.ID) // perhaps no registry has it, so it could not be pulled again
	return imported || c.held[r.ID] > 0
}

// removable reports whether removeUnused would remove an image now.
func (c *catalog) removable(id string) bool {
	r := c.snapshot()[id]
	c.mu.Lock()
	defer c.mu.Unlock()
	return r != nil && !c.protectedLocked(r)
}

// removeUnused removes an image unless it is imported, staged or held, or was used again.
func (c *catalog) removeUnused(u lastUse) (removed bool, err error) {
	err = c.shrink(func(images records) error {
		r := images[u.id]
		usedSince := !c.used[u.id].Equal(u.at)
		if r == nil || usedSince || c.protectedLocked(r) {
			return nil
		}
		delete(images, u.id)
		removed = true
		return nil
	})
	return removed, err
}

// removeImport removes the name of an import from an image, and the image with its last name unless it is in
// use or staged. It does nothing unless stillRemoved, which it calls under the catalog's lock, returns true.
func (c *catalog) removeImport(id, name string, inUse bool, stillRemoved func() bool) error {
	return c.shrink(func(images records) error {
		if images[id] == nil || !stillRemoved() {
			return nil
		}
		rest := images[id].without(name)
		if rest.named() || inUse || c.stagedLocked(id) {
			images[id] = rest
		} else {
			delete(images, id)
		}
		return nil
	})
}

// stagedFor is how long a staged image is protected from collection.
const stagedFor = time.Hour

// stage protects an image without a name for stagedFor.
func (c *catalog) stage(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.staged[id] = time.Now()
}

func (c *catalog) unstage(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.staged, id)
}

func (c *catalog) isStaged(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stagedLocked(id)
}

func (c *catalog) stagedLocked(id string) bool { return time.Since(c.staged[id]) < stagedFor }

// hasStagedLayer reports whether a layer belongs to a staged image.
func (c *catalog) hasStagedLayer(chain string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.staged {
		if r := c.images[id]; r != nil && c.stagedLocked(id) && slices.Contains(r.chains(), chain) {
			return true
		}
	}
	return false
}

// hold protects blobs and layers from garbage collection until release is called.
func (c *catalog) hold(keys ...string) (release func()) {
	add := func(n int) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, k := range keys {
			c.held[k] += n
			if c.held[k] == 0 {
				delete(c.held, k)
			}
		}
	}
	add(1)
	return func() { add(-1) }
}

// holdImage returns the image that ref refers to, and protects its files until release is called.
func (c *catalog) holdImage(ref string) (r *record, release func(), err error) {
	c.commits.Lock() // no removal between the look-up and the hold
	defer c.commits.Unlock()
	r = c.snapshot().find(ref)
	if r == nil {
		return nil, nil, errNotHere(ref)
	}
	keys := r.documents()
	for _, l := range r.Layers {
		keys = append(keys, l.Chain, l.Blob)
	}
	return r, c.hold(keys...), nil
}

// needed returns the paths of the blobs and layers that an image refers to or an operation holds.
func (c *catalog) needed() map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.neededLocked()
}

func (c *catalog) neededLocked() map[string]bool {
	needed := map[string]bool{}
	for _, r := range c.images {
		for _, digest := range r.documents() {
			needed[c.disk.blobPath(digest)] = true
		}
		for _, l := range r.Layers {
			needed[c.disk.layerDir(l.Chain)] = true
			if c.busy[r.ID] {
				needed[c.disk.replacedDir(l.Chain)] = true
			}
		}
	}
	for key := range c.held { // the key may be that of a blob or of a layer
		needed[c.disk.blobPath(key)] = true
		needed[c.disk.blobPath(key)+partSuffix] = true
		needed[c.disk.layerDir(key)] = true
	}
	return needed
}

// neededKey returns the key of a path in the result of needed.
func neededKey(path string) string {
	if strings.Contains(filepath.Base(path), replacedSuffix) {
		return strings.TrimSuffix(path, filepath.Ext(path))
	}
	return path
}

// deleteUnlessNeeded deletes file, which is the blob at path or a file of the layer at path, unless that
// blob or layer is needed. No operation can start to hold it in between.
func (c *catalog) deleteUnlessNeeded(path, file string) (deleted bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.neededLocked()[neededKey(path)] {
		return false, nil
	}
	if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return true, nil
}

// dropFetched deletes a blob before its layer is synced, so that the disk need not write both, unless
// another layer or operation holds the blob. dropPacked deletes the blobs that stay.
func (c *catalog) dropFetched(digest string) {
	f, err := os.Open(c.disk.blobPath(digest))
	if err != nil {
		return
	}
	defer f.Close() // frees the blocks, which takes too long for the lock
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held[digest] == 1 {
		_ = os.Remove(f.Name())
	}
}
