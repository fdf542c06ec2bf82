package images

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// catalog knows which images exist, when each was used last, and which files must not be deleted.
// It keeps the index in memory and on disk.
type catalog struct {
	cfg  *Config
	disk *disk

	commits sync.Mutex // held while the index changes; acquired before mu
	unsaved bool       // the index on disk is outdated; guarded by commits

	mu     sync.Mutex
	images records              // replaced as a whole, with both locks held
	used   map[string]time.Time // by ID
	busy   map[string]bool      // images that the disk shows as in use
	staged map[string]time.Time // by ID; see stagedFor
	held   map[string]int       // blobs and layers in use by an operation
}

// loadCatalog reads the index, else its copy, and else finds the images without their names. It drops images
// whose config or layers are missing.
func loadCatalog(cfg *Config, d *disk) (*catalog, error) {
	images, err := readIndex(d.path(indexFile))
	if errors.Is(err, errNewer) {
		return nil, err
	}
	copied, copyErr := readIndex(d.path(indexCopy))
	c := &catalog{
		cfg:     cfg,
		disk:    d,
		unsaved: err != nil || !reflect.DeepEqual(images, copied),
		used:    map[string]time.Time{},
		busy:    map[string]bool{},
		staged:  map[string]time.Time{},
		held:    map[string]int{},
	}
	switch {
	case err == nil:
		c.images = images
	case copyErr == nil:
		c.images = copied
	default:
		c.images = d.scan()
	}
	now := time.Now()
	missing := func(l layer) bool { return !exists(d.layerDir(l.Chain)) }
	for id, r := range c.images {
		config, err := os.Stat(d.blobPath(id))
		if err != nil || slices.ContainsFunc(r.Layers, missing) {
			delete(c.images, id)
			c.unsaved = true
			continue
		}
		c.used[id] = now
		c.busy[id] = config.ModTime().Equal(stillUsed)
		if !c.busy[id] && config.ModTime().Before(now) {
			c.used[id] = config.ModTime()
		}
	}
	return c, c.flush()
}

// snapshot returns the current images.
func (c *catalog) snapshot() records {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.images
}

// list returns all images, ordered by their first name.
func (c *catalog) list() []Image {
	var out []Image
	for _, r := range c.snapshot() {
		out = append(out, c.disk.image(r))
	}
	slices.SortFunc(out, func(a, b Image) int { return strings.Compare(sortKey(a), sortKey(b)) })
	return out
}

func sortKey(i Image) string { return strings.Join(append(slices.Clone(i.RepoTags), i.ID), " ") }

// change calls edit with a copy of the index and publishes the result, first on disk and then in
// memory. edit must replace records, not modify them.
func (c *catalog) change(edit func(records) error) error {
	c.commits.Lock()
	defer c.commits.Unlock()
	next := maps.Clone(c.snapshot())
	if err := edit(next); err != nil {
		return err
	}
	if err := c.write(next); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setLocked(next)
	return nil
}

// shrink calls edit, under mu, with a copy of the index from which to remove images or names. It writes
// nothing: an image is removed for good by deleting its config, without which load ignores the image.
// flush writes the index.
func (c *catalog) shrink(edit func(records) error) error {
	c.commits.Lock()
	defer c.commits.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	next := maps.Clone(c.images)
	if err := edit(next); err != nil {
		return err
	}
	for id := range c.images {
		if next[id] != nil || c.held[id] > 0 {
			continue
		}
		if err := os.Remove(c.disk.blobPath(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove image: %w", err)
		}
	}
	c.unsaved = c.unsaved || !maps.Equal(c.images, next)
	c.setLocked(next)
	return nil
}

// setLocked replaces the index in memory.
func (c *catalog) setLocked(images records) {
	c.images = images
	maps.DeleteFunc(c.used, func(id string, _ time.Time) bool { return images[id] == nil })
	maps.DeleteFunc(c.busy, func(id string, _ bool) bool { return images[id] == nil })
}

// write writes the index and its copy. The caller holds commits.
func (c *catalog) write(images records) error {
	data, err := json.Marshal(index{Format: indexFormat, Images: images})
	for _, name := range []string{indexCopy, indexFile} {
		if err == nil {
			err = atomicfile.Write(c.disk.path(name), data, 0o600)
		}
	}
	c.unsaved = err != nil
	if err != nil {
		return fmt.Errorf("write image index: %w", err)
	}
	return nil
}

// flush writes the index if it is outdated. If the disk takes no writes, that is left to the next call.
func (c *catalog) flush() error {
	c.commits.Lock()
	defer c.commits.Unlock()
	if !c.unsaved {
		return nil
	}
	if err := c.write(c.snapshot()); !unwritable(err) {
		return err
	}
	return nil
}

// removeName removes the name ref from its image, and the image with its last name. If ref is an ID, it
// removes the image.
func (c *catalog) removeName(ref string) error {
	return c.shrink(func(images records) error {
		if images[ref] != nil {
			delete(images, ref)
			return nil
		}
		name, err := ParseReference(ref)
		if err != nil {
			return err
		}
		r := images.find(ref)
		if r == nil {
			return errNotHere(ref)
		}
		rest := r.without(name.exact())
		// Digests keep an image when one of them is removed, but not when its last tag is.
		hasOtherDigest := name.Digest != "" && len(rest.Digests) > 0
		if rest.named() || hasOtherDigest {
			images[r.ID] = rest
		} else {
			delete(images, r.ID)
		}
		return nil
	})
}

func errNotHere(ref string) error {
	return apierr.New(apierr.ErrNotFound, "image %s is not on this node", ref)
}
