package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// Remove removes the name ref from its image, and the image with its last name. If ref is an ID, it
// removes all names. It needs no free space. The caller must make sure that no container uses the image.
func (s *Store) Remove(ctx context.Context, ref string) error {
	err := s.shrink(func(images map[string]*record) error {
		if images[ref] != nil {
			delete(images, ref)
			return nil
		}
		name, err := ParseReference(ref)
		if err != nil {
			return err
		}
		for id, r := range images {
			if !r.called(name) {
				continue
			}
			c := r.without(cmp.Or(name.tagged(), name.Name()+"@"+name.Digest))
			if images[id] = c; len(c.Tags)+len(c.Imported) == 0 && (name.Digest == "" || len(c.Digests) == 0) {
				delete(images, id)
			}
			return nil
		}
		return apierr.New(apierr.ErrNotFound, "image %s is not on this node", ref)
	})
	if err != nil {
		return err
	}
	_, err = s.sweep(ctx, 0)
	return errors.Join(err, s.flush())
}

// Collect removes the leftovers of pulls, and then pulled images that are not in use, least recently used first.
// Imported images stay. It needs no free space, and writes nothing unless an image has come into use or gone out of use.
func (s *Store) Collect(ctx context.Context, c Collection) (done Collected, err error) {
	defer func() { err = errors.Join(err, s.flush()) }()
	if c.Enough == nil { // the conversion takes time and space
		s.convert(ctx)
	}
	unused := s.unused(c.InUse)
	if done.Bytes, err = s.sweep(ctx, c.MinAge); err != nil {
		return done, err
	}
	for _, u := range unused {
		age := time.Since(u.at)
		if expired := c.MaxAge > 0 && age >= c.MaxAge; age < c.MinAge || !expired && (c.Enough == nil || c.Enough()) {
			break
		}
		if err := s.drop(ctx, u, c.MinAge, &done); err != nil {
			return done, err
		}
	}
	return done, nil
}

// lastUse is the time at which an image was last used.
type lastUse struct {
	id string
	at time.Time
}

// unused returns the images for which inUse is false, least recently used first. The others count as used now.
func (s *Store) unused(inUse func(Image) bool) []lastUse {
	s.mu.Lock()
	before := maps.Clone(s.used) // a look-up during inUse must protect its image
	s.mu.Unlock()
	var out []lastUse
	for _, img := range s.List() {
		busy := inUse != nil && inUse(img)
		s.mu.Lock()
		if at, ok := before[img.ID]; busy {
			s.useLocked(img.ID)
		} else if ok && at.Equal(s.used[img.ID]) {
			s.saveUseLocked(img.ID, false)
			out = append(out, lastUse{img.ID, at})
		}
		s.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b lastUse) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.id, b.id)) })
	return out
}

// stillUsed is the modification time of the config of an image that is in use. The config of another image has the
// time of the last use. A running container thus causes no writes, and a full disk can record a use.
var stillUsed = time.Unix(0, 0)

// useLocked records that an image is used now.
func (s *Store) useLocked(id string) {
	if s.images[id] != nil {
		s.used[id] = time.Now()
		s.saveUseLocked(id, true)
	}
}

// saveUseLocked records on disk that an image has come into use or gone out of use. After a failure, the next call
// tries again.
func (s *Store) saveUseLocked(id string, busy bool) {
	at := stillUsed
	if !busy {
		at = s.used[id]
	}
	if s.busy[id] != busy && os.Chtimes(s.blobPath(id), at, at) == nil {
		s.busy[id] = busy
	}
}

// drop removes an image unless it is imported or was used again, and adds it to done.
func (s *Store) drop(ctx context.Context, u lastUse, minAge time.Duration, done *Collected) error {
	dropped := false
	err := s.shrink(func(images map[string]*record) error {
		r := images[u.id]
		dropped = r != nil && len(r.Imported) == 0 && s.held[u.id] == 0 && !s.stagedLocked(u.id) && s.used[u.id].Equal(u.at)
		if dropped {
			delete(images, u.id)
		}
		return nil
	})
	if err != nil || !dropped {
		return err
	}
	bytes, err := s.sweep(ctx, minAge)
	done.Images, done.Bytes = append(done.Images, u.id), done.Bytes+bytes
	return err
}

// shrink calls edit, under mu, with a copy of the index from which to remove images or names. It writes nothing: an
// image is removed for good by deleting its config, without which load ignores the image. flush writes the index.
func (s *Store) shrink(edit func(images map[string]*record) error) error {
	s.commits.Lock()
	defer s.commits.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	next := maps.Clone(s.images)
	if err := edit(next); err != nil {
		return err
	}
	for id := range s.images {
		if next[id] != nil || s.held[id] > 0 {
			continue
		}
		if err := os.Remove(s.blobPath(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove image: %w", err)
		}
	}
	s.unsaved = s.unsaved || !maps.Equal(s.images, next)
	s.setLocked(next)
	return nil
}

// sweep deletes blobs and layers that no image refers to and no operation holds, and returns their size in bytes. It
// keeps everything newer than minAge, so that a pull that failed recently can be repeated with its layers.
func (s *Store) sweep(ctx context.Context, minAge time.Duration) (bytes int64, err error) {
	for _, dir := range []string{"blobs", "layers"} {
		entries, readErr := os.ReadDir(s.path(dir))
		if !errors.Is(readErr, fs.ErrNotExist) {
			err = errors.Join(err, readErr)
		}
		s.mu.Lock()
		needed := s.neededLocked()
		s.mu.Unlock()
		for _, e := range entries {
			path := filepath.Join(s.path(dir), e.Name())
			if needed[neededKey(path)] {
				continue
			}
			fi, statErr := e.Info()
			if statErr == nil && (time.Since(fi.ModTime()) >= minAge || wallclock.Ahead(fi.ModTime(), time.Now())) {
				n, discardErr := s.discard(ctx, path)
				bytes, err = bytes+n, errors.Join(err, discardErr)
			}
		}
	}
	if err != nil {
		return bytes, fmt.Errorf("collect images: %w", err)
	}
	return bytes, nil
}

// neededLocked returns the paths of the blobs and layers that an image refers to or an operation holds.
func (s *Store) neededLocked() map[string]bool {
	needed := map[string]bool{}
	for _, r := range s.images {
		for _, b := range r.documents() {
			needed[s.blobPath(b)] = true
		}
		for _, l := range r.Layers {
			needed[s.layerDir(l.Chain)] = true
			if s.busy[r.ID] {
				needed[s.replacedDir(l.Chain)] = true
			}
			if s.keepsPacked(l) {
				needed[s.blobPath(l.Blob)] = true
			}
		}
	}
	for key := range s.held { // the key may be that of a blob or of a layer
		needed[s.blobPath(key)], needed[s.blobPath(key)+partSuffix], needed[s.layerDir(key)] = true, true, true
		if l, err := s.readLayer(key); err == nil && l != nil && s.keepsPacked(*l) {
			needed[s.blobPath(l.Blob)] = true
		}
	}
	return needed
}

// neededKey returns the key of a path in the result of neededLocked.
func neededKey(path string) string {
	if strings.Contains(filepath.Base(path), replacedSuffix) {
		return strings.TrimSuffix(path, filepath.Ext(path))
	}
	return path
}

// discard deletes a blob or layer unless it is needed, and returns its size. It deletes in place, since even a rename
// can fail on a full disk. A layer's layer.json goes first, so that the rest is never taken for a layer.
func (s *Store) discard(ctx context.Context, path string) (int64, error) {
	unlock, ok := s.locks.TryLock(path)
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
	s.mu.Lock()
	needed := s.neededLocked()[neededKey(path)]
	if !needed {
		err = os.Remove(first)
	}
	s.mu.Unlock()
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if needed || err != nil {
		return 0, err
	}
	if first == path {
		return bytes, nil
	}
	return bytes, os.RemoveAll(path)
}

// Usage measures the disk usage of the store and its file system.
func (s *Store) Usage() (Usage, error) {
	var u Usage
	var fs unix.Statfs_t
	if err := unix.Statfs(s.cfg.Dir, &fs); err != nil {
		return u, fmt.Errorf("measure image file system: %w", err)
	}
	size := uint64(fs.Bsize)
	u.Free, u.Total = fs.Bavail*size, fs.Blocks*size
	u.FreeInodes, u.AllInodes = fs.Ffree, fs.Files
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := map[string]bool{}
	for _, r := range s.images {
		for _, l := range r.Layers {
			if !seen[l.Chain] {
				u.Images += l.Bytes
			}
			if !seen[l.Chain] && s.keepsPacked(l) {
				u.Images += l.BlobSize
			}
			seen[l.Chain] = true
		}
	}
	return u, nil
}

// treeSize returns the total size of the readable files below dir.
func treeSize(ctx context.Context, dir string) (int64, error) {
	var n int64
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil {
			if fi, err := d.Info(); err == nil && fi.Mode().IsRegular() {
				n += fi.Size()
			}
		}
		return ctx.Err()
	})
	return n, err
}
