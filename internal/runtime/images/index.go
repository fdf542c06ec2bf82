package images

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

const (
	indexFile   = "index.json"
	indexFormat = 1
)

// index is the contents of the index file, which lists the images. An image exists as soon as the
// index contains it.
type index struct {
	Format int                `json:"format"`
	Images map[string]*record `json:"images"`
}

// record is one image in the index.
type record struct {
	ID        string          `json:"id"`
	Manifest  string          `json:"manifest"` // digest of the manifest it was pulled with; the blob is kept
	MediaType string          `json:"mediaType"`
	Tags      []string        `json:"tags,omitempty"`
	Digests   []string        `json:"digests,omitempty"`
	Imported  []string        `json:"imported,omitempty"` // tags that came from an archive
	Stamp     string          `json:"stamp,omitempty"`    // of the files from which a built-in image was made
	Size      int64           `json:"size"`
	Layers    []layer         `json:"layers"` // bottom first
	Config    ContainerConfig `json:"config"`
	Created   time.Time       `json:"created"`
	Used      time.Time       `json:"used"`
}

// layer is an unpacked layer, as stored in an image's record and in the layer's own layer.json.
type layer struct {
	Format    int    `json:"format"`
	Chain     string `json:"chain"`     // chain ID: digest of this layer and all below
	Diff      string `json:"diff"`      // digest of the uncompressed tar
	Blob      string `json:"blob"`      // digest of the blob it was unpacked from
	BlobSize  int64  `json:"blobSize"`  // of the blob
	MediaType string `json:"mediaType"` // of the blob
	Bytes     int64  `json:"bytes"`     // unpacked
}

// called reports whether name refers to r.
func (r *record) called(name Reference) bool {
	if name.Digest != "" {
		return slices.Contains(r.Digests, name.Name()+"@"+name.Digest)
	}
	return slices.Contains(r.Tags, name.tagged())
}

// blobs returns the digests of all blobs of r.
func (r *record) blobs() []string {
	out := []string{r.ID, r.Manifest}
	for _, l := range r.Layers {
		out = append(out, l.Blob)
	}
	return out
}

// readIndex reads the index. If the file does not exist, the index is empty.
func readIndex(path string) (index, error) {
	x := index{Images: map[string]*record{}}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return x, nil
	} else if err != nil {
		return x, err
	}
	var format struct{ Format int }
	if err := json.Unmarshal(data, &format); err != nil {
		return x, fmt.Errorf("%s is damaged: %w; remove it to start without images", path, err)
	}
	if format.Format != indexFormat {
		return x, fmt.Errorf("%s has format %d, but this version supports only %d", path, format.Format, indexFormat)
	}
	if err := json.Unmarshal(data, &x); err != nil {
		return x, fmt.Errorf("%s is damaged: %w; remove it to start without images", path, err)
	}
	for id, r := range x.Images {
		if r == nil || !validDigest(id) || r.ID != id ||
			slices.ContainsFunc(r.Layers, func(l layer) bool { return !validDigest(l.Chain) }) {
			return x, fmt.Errorf("%s is damaged at image %q; remove it to start without images", path, id)
		}
	}
	return x, nil
}

func writeIndex(path string, x index) error {
	data, err := json.Marshal(x)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600)
}

// syncTree makes all files below dir durable by syncing the whole file system.
func syncTree(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err = unix.Syncfs(int(d.Fd())); err != nil {
		err = fmt.Errorf("sync file system of %s: %w", dir, err)
	}
	return errors.Join(err, d.Close())
}
