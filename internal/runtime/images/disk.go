package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// disk is the store's directory: its layout, and the blobs and layers in it. It knows nothing of names.
type disk struct {
	cfg   *Config
	locks keyed.Locks // one worker per blob and per layer
}

// open locks the directory against other stores, and removes the remains of a crash. Closing the file
// unlocks it.
func (d *disk) open() (*os.File, error) {
	if err := os.MkdirAll(d.cfg.Dir, 0o711); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(d.path("lock"), os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("%s is in use by another process: %w", d.cfg.Dir, err), lock.Close())
	}
	left, err := filepath.Glob(d.path("tmp/*"))
	for _, path := range left {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if err := errors.Join(err, d.makeDirs()); err != nil && !unwritable(err) {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// makeDirs creates the store's directories if they are missing.
func (d *disk) makeDirs() error {
	for dir, mode := range map[string]os.FileMode{"tmp": 0o700, "blobs": 0o700, "layers": 0o711} {
		if _, err := os.Stat(d.path(dir)); err == nil {
			continue
		}
		if err := errors.Join(os.MkdirAll(d.path(dir), mode), atomicfile.Sync(d.cfg.Dir)); err != nil {
			return err
		}
	}
	return nil
}

func (d *disk) path(name string) string { return filepath.Join(d.cfg.Dir, name) }

// blobPath returns the path of the blob with the given digest, which must be valid.
func (d *disk) blobPath(digest string) string {
	return filepath.Join(d.cfg.Dir, "blobs", strings.TrimPrefix(digest, "sha256:"))
}

// layerDir returns the directory of a layer. Its name is short, so that many fit into the options
// of one overlay mount; its layer.json contains the full chain ID.
func (d *disk) layerDir(chain string) string {
	return filepath.Join(d.cfg.Dir, "layers", strings.TrimPrefix(chain, "sha256:")[:16])
}

// intact reports whether a blob on disk still matches its digest.
func (d *disk) intact(digest string) bool {
	f, err := os.Open(d.blobPath(digest))
	if err != nil {
		return false
	}
	defer f.Close()
	got, err := digestAll(f)
	return err == nil && got == digest
}

// readDocument returns a stored manifest, index or config, after verifying it.
func (d *disk) readDocument(digest string) ([]byte, error) { return d.readLeased(nil, digest) }

// readLeased is readDocument for a pull, whose lease counts the document.
func (d *disk) readLeased(lease *documentLease, digest string) ([]byte, error) {
	if !validDigest(digest) {
		return nil, fmt.Errorf("%q is not a sha256 digest", digest)
	}
	f, err := os.Open(d.blobPath(digest))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(io.TeeReader(f, lease), maxDocument))
	if err == nil && digestOf(raw) != digest {
		return nil, fmt.Errorf("%s: %w", f.Name(), errDamaged)
	}
	return raw, err
}

// writeDocument stores a manifest, index or config, unless an intact copy is there.
func (d *disk) writeDocument(raw []byte) error {
	digest := digestOf(raw)
	if _, err := d.readDocument(digest); err == nil {
		return nil
	}
	return atomicfile.Options{TempDir: d.path("tmp")}.Write(d.blobPath(digest), raw, 0o600)
}

// readBundle returns the stored documents of the image with a manifest. lease may be nil.
func (d *disk) readBundle(lease *documentLease, digest string) (*bundle, error) {
	raw, err := d.readLeased(lease, digest)
	if err != nil {
		return nil, err
	}
	var m manifest
	if err := json.Unmarshal(raw, &m); err != nil {
		return nil, fmt.Errorf("parse manifest: %w", err)
	}
	config, err := d.readLeased(lease, m.Config.Digest)
	if err != nil {
		return nil, err
	}
	return newBundle(raw, config, d.cfg.OS, "")
}

// image returns the public form of r.
func (d *disk) image(r *record) Image {
	return Image{
		ID:          r.ID,
		RepoTags:    r.Tags,
		RepoDigests: r.Digests,
		Size:        r.Size,
		Layers:      d.lowers(r.chains()),
		Config:      r.Config,
		FormerTags:  r.Former,
		Created:     r.Created,
		Imported:    len(r.Imported) > 0,
	}
}

// lowers returns the directories of layers, topmost first; chains lists the layers bottom first. It
// omits the layers below a layer whose root is opaque, because overlayfs merges the roots of all
// layers that it is given.
func (d *disk) lowers(chains []string) []string {
	var out []string
	for _, c := range slices.Backward(chains) {
		dir := filepath.Join(d.layerDir(c), "fs")
		out = append(out, dir)
		if isOpaque(dir) {
			break
		}
	}
	return out
}

// usage measures the file system. It leaves Usage.Images at 0.
func (d *disk) usage() (Usage, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(d.cfg.Dir, &fs); err != nil {
		return Usage{}, fmt.Errorf("measure image file system: %w", err)
	}
	size := uint64(fs.Bsize)
	return Usage{
		Free:       fs.Bavail * size,
		Total:      fs.Blocks * size,
		FreeInodes: fs.Ffree,
		AllInodes:  fs.Files,
	}, nil
}

// unwritable reports whether err means that the disk is full, read-only or failing.
func unwritable(err error) bool {
	return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// syncTree makes all files below dir durable by syncing the whole file system.
func syncTree(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err := unix.Syncfs(int(d.Fd())); err != nil {
		return errors.Join(fmt.Errorf("sync file system of %s: %w", dir, err), d.Close())
	}
	return d.Close()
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
