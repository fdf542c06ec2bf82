package images

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/klauspost/compress/gzip"
)

// maxEntries bounds the number of files in an archive.
const maxEntries = 100_000

// archiveFile is a tar archive on disk with random access to its files.
type archiveFile struct {
	f     *os.File
	files map[string]section
	links map[string]string
}

type section struct{ offset, size int64 }

// spool copies an archive, decompressed, to a temporary file in dir and lists its files. The
// temporary file is already unlinked, so closing it is the only clean-up needed.
func spool(ctx context.Context, r io.Reader, dir string) (*archiveFile, error) {
	f, err := os.CreateTemp(dir, "archive-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, err
	}
	a := &archiveFile{f: f, files: map[string]section{}, links: map[string]string{}}
	plain, err := unzipped(readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return r.Read(p)
	}))
	if err == nil {
		_, err = io.Copy(f, plain)
	}
	if err == nil {
		err = a.list()
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("read image archive: %w", err)
	}
	return a, nil
}

func unzipped(r io.Reader) (io.Reader, error) {
	br := bufio.NewReader(r)
	if magic, err := br.Peek(2); err == nil && magic[0] == 0x1f && magic[1] == 0x8b {
		return gzip.NewReader(br)
	}
	return br, nil
}

// list records the position of each file in the archive.
func (a *archiveFile) list() error {
	if _, err := a.f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	tr := tar.NewReader(a.f)
	for n := 0; ; n++ {
		h, err := tr.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if n == maxEntries {
			return fmt.Errorf("the archive has more than %d files", maxEntries)
		}
		name := path.Clean(h.Name)
		switch h.Typeflag {
		case tar.TypeReg:
			at, err := a.f.Seek(0, io.SeekCurrent)
			if err != nil {
				return err
			}
			a.files[name] = section{at, h.Size}
		case tar.TypeLink:
			a.links[name] = path.Clean(h.Linkname)
		case tar.TypeSymlink:
			a.links[name] = path.Join(path.Dir(name), h.Linkname)
		}
	}
}

// open returns the contents of a file in the archive.
func (a *archiveFile) open(name string) (*io.SectionReader, error) {
	for range 8 {
		if s, ok := a.files[name]; ok {
			return io.NewSectionReader(a.f, s.offset, s.size), nil
		}
		if name = a.links[name]; name == "" {
			break
		}
	}
	return nil, fmt.Errorf("archive has no file %q", name)
}

// document reads a small file of the archive completely.
func (a *archiveFile) document(name string) ([]byte, error) {
	r, err := a.open(name)
	if err != nil {
		return nil, err
	}
	if r.Size() > maxDocument {
		return nil, fmt.Errorf("%s has %d bytes; the maximum is %d", name, r.Size(), maxDocument)
	}
	return io.ReadAll(r)
}

// has reports whether the archive contains the file.
func (a *archiveFile) has(name string) bool { _, err := a.open(name); return err == nil }

// blobFile returns the name of a blob in an OCI layout.
func blobFile(digest string) string { return "blobs/" + strings.Replace(digest, ":", "/", 1) }

// archived is a source that provides the blobs of an archive by digest.
type archived struct {
	a     *archiveFile
	files map[string]string // blobs that are not at their place in an OCI layout
}

func (s archived) blob(_ context.Context, d descriptor) (io.ReadCloser, error) {
	name := cmp.Or(s.files[d.Digest], blobFile(d.Digest))
	r, err := s.a.open(name)
	if err != nil {
		return nil, err
	}
	return io.NopCloser(r), nil
}

func (archived) retryable(error) bool { return false }

// dockerEntry is an image in manifest.json of docker save.
type dockerEntry struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// dockerEntries reads manifest.json, which an OCI layout may also contain.
func (a *archiveFile) dockerEntries() ([]dockerEntry, error) {
	if !a.has("manifest.json") {
		return nil, nil
	}
	raw, err := a.document("manifest.json")
	if err != nil {
		return nil, err
	}
	var out []dockerEntry
	if err := json.Unmarshal(raw, &out); err != nil {
		return nil, fmt.Errorf("parse manifest.json: %w", err)
	}
	return out, nil
}

// docker returns the image of an entry. It generates a manifest, because such archives contain
// none.
func (a *archiveFile) docker(e dockerEntry, os, arch string) (*bundle, archived, error) {
	src := archived{a, map[string]string{}}
	config, err := a.document(path.Clean(e.Config))
	if err != nil {
		return nil, src, err
	}
	m := manifest{
		SchemaVersion: 2, MediaType: typeManifest,
		Config: descriptor{MediaType: typeConfig, Digest: digestOf(config), Size: int64(len(config))},
	}
	for _, l := range e.Layers {
		d, err := a.describe(path.Clean(l))
		if err != nil {
			return nil, src, err
		}
		src.files[d.Digest] = path.Clean(l)
		m.Layers = append(m.Layers, d)
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return nil, src, err
	}
	b, err := newBundle(raw, config, os, arch)
	return b, src, err
}

// describe returns the descriptor of a layer file.
func (a *archiveFile) describe(name string) (descriptor, error) {
	r, err := a.open(name)
	if err != nil {
		return descriptor{}, err
	}
	digest, err := digestAll(r)
	if err != nil {
		return descriptor{}, err
	}
	d := descriptor{MediaType: typeLayer, Digest: digest, Size: r.Size()}
	magic := make([]byte, 4)
	if _, err := r.ReadAt(magic, 0); err != nil && !errors.Is(err, io.EOF) {
		return descriptor{}, err
	}
	switch {
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		d.MediaType += "+gzip"
	case bytes.Equal(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		d.MediaType += "+zstd"
	}
	return d, nil
}
