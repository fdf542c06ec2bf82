package images

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// layerFile describes the layer in whose directory it lies. A directory without it is the rest of a
// deleted layer.
const layerFile = "layer.json"

// replacedSuffix follows the name of the directory of a layer that was replaced. The directory stays while
// its images are in use, but only until the next boot.
const replacedSuffix = ".replaced-"

// replacedDir returns the path, without its extension, of the directories of a layer that were replaced
// during this boot.
func (d *disk) replacedDir(chain string) string {
	return d.layerDir(chain) + replacedSuffix + d.cfg.BootID
}

// readLayer returns the unpacked layer with a chain ID, or nil if its description is missing or damaged.
func (d *disk) readLayer(chain string) (*layer, error) {
	path := filepath.Join(d.layerDir(chain), layerFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil && !errors.Is(err, unix.EIO) {
		return nil, err
	}
	var l layer
	err = json.Unmarshal(data, &l)
	if l.Format > indexFormat {
		return nil, fmt.Errorf("%s has format %d, but %w", path, l.Format, errNewer)
	}
	if err != nil || !validDigest(l.Chain) || !validDigest(l.Blob) || !validDigest(l.Diff) {
		return nil, nil //nolint:nilerr // a damaged layer counts as missing
	}
	if l.Chain != chain {
		return nil, fmt.Errorf("%s belongs to layer chain %s, not %s, although their names have the same prefix", path, l.Chain, chain)
	}
	return &l, nil
}

// publishLayer renames the unpacked layer in tmp to its final name, after all of it is on disk.
func (d *disk) publishLayer(tmp string, l layer) error {
	data, err := json.Marshal(l)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(tmp, layerFile), data, 0o600); err != nil {
		return err
	}
	if err := os.Chmod(tmp, 0o711); err != nil {
		return err
	}
	if err := syncTree(tmp); err != nil {
		return err
	}
	// Containers may still run from a damaged layer.
	aside := fmt.Sprint(d.replacedDir(l.Chain), ".", time.Now().UnixNano())
	if err := os.Rename(d.layerDir(l.Chain), aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(tmp, d.layerDir(l.Chain)); err != nil {
		return err
	}
	return atomicfile.Sync(d.path("layers"))
}

// unpackFile unpacks the blob at path; see unpack.
func unpackFile(ctx context.Context, path, dir, diff string) (bare string, bytes int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	return unpack(ctx, f, dir, diff)
}

// unpack unpacks a blob, whose uncompressed digest must be diff, into the new directory dir, which it
// removes after an error. It returns the result of unpacker.writeBare, and the total size of all files.
func unpack(ctx context.Context, blob io.Reader, dir, diff string) (bare string, bytes int64, err error) {
	plain, err := decompress(blob)
	if err != nil {
		return "", 0, err
	}
	defer plain.Close()
	var stages sync.WaitGroup // decompressing and hashing, side by side with writing
	defer stages.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer func() {
		if errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded) {
			err = fmt.Errorf("the layer needs a zstd window above %d MiB; compress it without --long or --ultra: %w", maxWindow>>20, err)
		}
		if err != nil {
			err = errors.Join(fmt.Errorf("unpack: %w", err), os.RemoveAll(dir))
		}
	}()
	// Chmod makes the mode independent of the umask.
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Chmod(dir, 0o755)); err != nil {
		return "", 0, err
	}
	h := sha256.New()
	r, err := newRecorder(readAhead(ctx, &stages, io.TeeReader(readAhead(ctx, &stages, plain), h)), dir)
	if err != nil {
		return "", 0, err
	}
	u := newUnpacker(dir)
	bytes, err = apply(ctx, u, r)
	if err := errors.Join(err, r.close()); err != nil {
		return "", 0, err
	}
	if got := "sha256:" + hex.EncodeToString(h.Sum(nil)); got != diff {
		return "", 0, fmt.Errorf("%w: wanted uncompressed digest %s, got %s", errDamaged, diff, got)
	}
	if err := u.finish(); err != nil {
		return "", 0, err
	}
	bare, err = u.writeBare()
	return bare, bytes, err
}

// apply creates the files of a tar, and returns their total size.
func apply(ctx context.Context, u *unpacker, r *recorder) (int64, error) {
	bytes, err := archive.Apply(withoutLog(ctx), u.root, r,
		archive.WithFilter(func(h *tar.Header) (bool, error) {
			if err := u.filter(h); err != nil {
				return false, err
			}
			return r.entry(h)
		}),
		archive.WithConvertWhiteout(func(h *tar.Header, path string) (bool, error) {
			r.resolved(h, path)
			return u.whiteout(h, path)
		}))
	if err == nil {
		_, err = io.Copy(io.Discard, r) // the digest also covers data after the end of the archive
	}
	return bytes, err
}

// maxWindow limits the memory for each zstd layer that is being unpacked. RFC 8878 asks encoders to use at most 8 MiB.
const maxWindow = 32 << 20

// decompress returns the uncompressed content of a layer. It detects the compression.
func decompress(r io.Reader) (io.ReadCloser, error) {
	br := bufio.NewReaderSize(r, 64<<10)
	magic, err := br.Peek(4)
	if err != nil && err != io.EOF {
		return nil, err
	}
	switch {
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		z, err := gzip.NewReader(br)
		if err != nil {
			return nil, err
		}
		return z, nil
	case bytes.Equal(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		z, err := zstd.NewReader(br, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	}
	return io.NopCloser(br), nil
}
