package images

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/klauspost/compress/gzip"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// recipeFile, in a layer's directory, says how to reproduce the layer's uncompressed tar from the unpacked
// files, so the packed layer need not be kept. It contains pieces as gzipped JSON.
const recipeFile = "tar.json.gz"

// piece stands for the next bytes of a tar: Raw, followed by a part of an unpacked file.
type piece struct {
	Raw    []byte `json:"raw,omitempty"`
	Name   []byte `json:"name,omitempty"` // need not be UTF-8
	Offset int64  `json:"offset,omitempty"`
	Size   int64  `json:"size,omitempty"`
	// One piece of each entry describes the unpacked file.
	Attributes []byte `json:"attributes,omitempty"`
	Modified   int64  `json:"modified,omitempty"`
}

const (
	// compareChunk is the number of bytes that are compared at once.
	compareChunk = 128 << 10
	// maxHeaders limits the bytes of the headers of one entry, which are held in memory.
	maxHeaders = 8 << 20
)

// writeRecipe writes the recipe of the layer in dir, which was unpacked from the file packed. A tar can
// contain bytes that are in no unpacked file, for example if it has a name twice. These go into the
// recipe.
func writeRecipe(ctx context.Context, packed, dir string) error {
	f, err := os.Open(packed)
	if err != nil {
		return err
	}
	defer f.Close()
	plain, err := decompress(f)
	if err != nil {
		return err
	}
	defer plain.Close()
	return encodeRecipe(dir, func(root *os.Root, out pieceEncoder) error {
		s := splitter{root: root, out: out, chunk: make([]byte, compareChunk)}
		return s.split(cancelable(ctx, plain))
	})
}

// encodeRecipe writes the pieces that encode produces as the recipe of the layer in dir. publishLayer
// syncs it.
func encodeRecipe(dir string, encode func(*os.Root, pieceEncoder) error) error {
	root, err := os.OpenRoot(filepath.Join(dir, "fs"))
	if err != nil {
		return err
	}
	defer root.Close()
	return atomicfile.Options{NoSync: true}.Stream(filepath.Join(dir, recipeFile), 0o600, func(w io.Writer) error {
		buffered := bufio.NewWriterSize(w, 32<<10) // gzip writes a few hundred bytes at a time
		z := gzip.NewWriter(buffered)
		return errors.Join(encode(root, pieceEncoder{json.NewEncoder(z)}), z.Close(), buffered.Flush())
	})
}

// pieceEncoder writes the pieces of a recipe.
type pieceEncoder struct{ out *json.Encoder }

// encode writes p, with long Raw bytes as further pieces before it. Each of many concurrent readers holds a whole piece in memory.
func (e pieceEncoder) encode(p piece) error {
	for len(p.Raw) > compareChunk {
		if err := e.out.Encode(piece{Raw: p.Raw[:compareChunk]}); err != nil {
			return err
		}
		p.Raw = p.Raw[compareChunk:]
	}
	return e.out.Encode(p)
}

// splitter splits a tar into pieces.
type splitter struct {
	root  *os.Root
	out   pieceEncoder
	read  bytes.Buffer // bytes of the tar that are in no piece yet
	chunk []byte
}

func (s *splitter) split(in io.Reader) error {
	in = io.TeeReader(in, writerFunc(func(p []byte) (int, error) {
		if s.read.Len() > maxHeaders {
			return 0, fmt.Errorf("an entry has more than %d MiB of headers", maxHeaders>>20)
		}
		return s.read.Write(p)
	}))
	tr := tar.NewReader(in) // reads no further than it must
	for {
		h, err := tr.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		if err := s.entry(h, tr); err != nil {
			return err
		}
	}
	for { // the digest also covers data after the end of the archive
		n, err := io.CopyN(io.Discard, in, compareChunk)
		if err != nil && err != io.EOF {
			return err
		}
		if err := s.out.encode(piece{Raw: s.read.Next(s.read.Len())}); err != nil || n == 0 {
			return err
		}
	}
}

// entry writes the pieces of the entry whose header was just read.
func (s *splitter) entry(h *tar.Header, body io.Reader) error {
	name := pieceName(h.Name)
	p := piece{Raw: bytes.Clone(s.read.Next(s.read.Len())), Name: []byte(name)}
	p.Attributes, p.Modified, _ = attributes(s.root, name) // an entry may have no file
	var file *os.File
	if h.Size > 0 {
		if f, err := openRegular(s.root, name); err == nil {
			defer f.Close()
			file = f
		}
	}
	for offset := int64(0); ; {
		n, err := io.ReadFull(body, s.chunk[:min(compareChunk, h.Size-offset)])
		if n == 0 && (err == nil || err == io.EOF) {
			return s.out.encode(p)
		} else if err != nil {
			return err
		}
		raw := s.read.Next(s.read.Len()) // shorter than n in a sparse file
		same := false
		if file != nil && len(raw) == n {
			_, err := file.ReadAt(s.chunk[:n], offset)
			same = err == nil && bytes.Equal(s.chunk[:n], raw)
		}
		offset += int64(n)
		if same {
			p.Size += int64(n)
			continue
		}
		if err := s.out.encode(p); err != nil {
			return err
		}
		p = piece{Raw: bytes.Clone(raw), Name: p.Name, Offset: offset}
	}
}

// pieceName returns the name of the file that an entry creates.
func pieceName(entry string) string {
	dir, base := path.Split(path.Clean("/" + entry))
	return path.Clean("." + dir + strings.TrimPrefix(base, whiteoutPrefix))
}

// attributes describes a file. For a regular file it also returns the time of modification.
func attributes(root *os.Root, name string) (text []byte, modified int64, err error) {
	fi, err := root.Lstat(name)
	if err != nil {
		return nil, 0, err
	}
	st := fi.Sys().(*syscall.Stat_t)
	text = fmt.Appendf(nil, "%o %d:%d ", st.Mode, st.Uid, st.Gid)
	switch {
	case fi.Mode().IsRegular():
		return fmt.Append(text, fi.Size()), fi.ModTime().UnixNano(), nil
	case fi.Mode()&fs.ModeSymlink != 0:
		target, err := root.Readlink(name)
		return append(text, target...), 0, err
	}
	return text, 0, nil
}

// openRegular opens a file of a layer, but never a device or a pipe.
func openRegular(root *os.Root, name string) (*os.File, error) {
	if fi, err := root.Lstat(name); err != nil {
		return nil, err
	} else if !fi.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return root.OpenFile(name, os.O_RDONLY|unix.O_NOATIME, 0)
}

// eachPiece calls do for each piece of the recipe of the layer in dir.
func eachPiece(ctx context.Context, dir string, do func(*os.Root, piece) error) error {
	f, err := os.Open(filepath.Join(dir, recipeFile))
	if err != nil {
		return err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(filepath.Join(dir, "fs"))
	if err != nil {
		return err
	}
	defer root.Close()
	for in := json.NewDecoder(z); ctx.Err() == nil; {
		var p piece
		if err := in.Decode(&p); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := do(root, p); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// writeTar writes the uncompressed tar of a layer, and fails at the end unless the tar has the layer's
// diff ID.
func (d *disk) writeTar(ctx context.Context, w io.Writer, l layer) error {
	h := sha256.New()
	w = io.MultiWriter(w, h)
	buffer := make([]byte, 32<<10)
	err := eachPiece(ctx, d.layerDir(l.Chain), func(root *os.Root, p piece) error {
		if _, err := w.Write(p.Raw); err != nil || p.Size == 0 {
			return err
		}
		f, err := openRegular(root, string(p.Name))
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = io.CopyBuffer(w, cancelable(ctx, io.NewSectionReader(f, p.Offset, p.Size)), buffer)
		return err
	})
	if err == nil && fmt.Sprintf("sha256:%x", h.Sum(nil)) != l.Diff {
		err = errDamaged
	}
	if err != nil {
		return fmt.Errorf("read layer %s: %w", l.Diff, err)
	}
	return nil
}

// tarSize returns the number of bytes that writeTar writes.
func (d *disk) tarSize(ctx context.Context, l layer) (int64, error) {
	var size int64
	err := eachPiece(ctx, d.layerDir(l.Chain), func(_ *os.Root, p piece) error {
		size += int64(len(p.Raw)) + p.Size
		return nil
	})
	return size, err
}

// cancelable returns a reader that fails once ctx has ended.
func cancelable(ctx context.Context, r io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return r.Read(p)
	})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// digestAll returns the digest of everything that r returns.
func digestAll(r io.Reader) (string, error) {
	h := sha256.New()
	_, err := io.Copy(h, r)
	return fmt.Sprintf("sha256:%x", h.Sum(nil)), err
}
