// Package imagearchive reads archives of container images: OCI layouts and the output of docker save. It finds the images
// and their names. The nodes verify the layers.
package imagearchive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
)

const (
	maxEntries  = 100_000 // files in an archive
	maxDocument = 2 << 20 // bytes of an index, manifest or config
)

var (
	gzipMagic = []byte{0x1f, 0x8b}
	zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}
)

// Archive is an open archive.
type Archive struct {
	// Images has an entry for each name and platform.
	Images []Image

	f      *os.File
	temp   bool
	files  map[string]section
	links  map[string]string
	layers map[string]string // by digest: files that are not at their place in an OCI layout
}

type section struct{ offset, size int64 }

// Open reads the archive in r, which may be gzipped. Unless r is an uncompressed regular file, Open copies it to a
// temporary file, because the list of the images comes at an archive's end.
func Open(r io.Reader) (*Archive, error) {
	a := &Archive{files: map[string]section{}, links: map[string]string{}, layers: map[string]string{}}
	err := a.attach(r)
	if err == nil {
		err = a.list()
	}
	if err == nil {
		err = a.findImages()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read image archive: %w", err), a.Close())
	}
	return a, nil
}

func (a *Archive) attach(r io.Reader) (err error) {
	if f, ok := r.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && !startsWith(f, gzipMagic) {
			a.f = f
			return nil
		}
	}
	buffered := bufio.NewReaderSize(r, 64<<10)
	r = buffered
	if magic, err := buffered.Peek(len(gzipMagic)); err == nil && bytes.Equal(magic, gzipMagic) {
		if r, err = gzip.NewReader(buffered); err != nil {
			return err
		}
	}
	if a.f, err = os.CreateTemp("", "wherry-image-"); err == nil {
		a.temp = true
		_ = os.Remove(a.f.Name()) // fails on Windows, where Close removes the file
		_, err = io.Copy(a.f, r)
	}
	if pathErr := (*os.PathError)(nil); errors.As(err, &pathErr) && pathErr.Op != "read" {
		return fmt.Errorf("%w; set TMPDIR to a directory with room for the archive, or import an uncompressed file", err)
	}
	return err
}

func startsWith(r io.ReaderAt, magic []byte) bool {
	got := make([]byte, len(magic))
	n, _ := r.ReadAt(got, 0) // a later read reports the error
	return bytes.Equal(got[:n], magic)
}

// Close removes the temporary file, if there is one.
func (a *Archive) Close() error {
	if !a.temp {
		return nil
	}
	err := a.f.Close()
	if removeErr := os.Remove(a.f.Name()); !errors.Is(removeErr, os.ErrNotExist) {
		err = errors.Join(err, removeErr)
	}
	return err
}

// list records the position of each file in the archive.
func (a *Archive) list() error {
	if _, err := a.f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	tr := tar.NewReader(a.f)
	for range maxEntries {
		h, err := tr.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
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
	return fmt.Errorf("it has more than %d files", maxEntries)
}

// errNoFile is wrapped by the error about a file that the archive lacks.
var errNoFile = errors.New("the archive has no file")

// open returns the contents of a file in the archive.
func (a *Archive) open(name string) (*io.SectionReader, error) {
	at := path.Clean(name)
	for range 8 {
		if s, ok := a.files[at]; ok {
			return io.NewSectionReader(a.f, s.offset, s.size), nil
		}
		at = a.links[at]
	}
	return nil, fmt.Errorf("%w %q", errNoFile, name)
}

// document reads a small file of the archive completely.
func (a *Archive) document(name string) ([]byte, error) {
	r, err := a.open(name)
	if err != nil {
		return nil, err
	}
	if r.Size() > maxDocument {
		return nil, fmt.Errorf("%s has %d bytes; the maximum is %d", name, r.Size(), maxDocument)
	}
	return io.ReadAll(r)
}

// Layer returns the layer that the manifest of one of the images names by digest.
func (a *Archive) Layer(digest string) (*io.SectionReader, error) {
	if name, ok := a.layers[digest]; ok {
		return a.open(name)
	}
	return a.open(blobFile(digest))
}

// blobFile returns the name of a blob in an OCI layout.
func blobFile(digest string) string { return "blobs/" + strings.Replace(digest, ":", "/", 1) }
