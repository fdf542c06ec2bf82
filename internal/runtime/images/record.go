package images

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// notesSuffix follows the path of an unpacked directory in the name of the recorder's temporary file.
const notesSuffix = ".notes"

// note describes an entry in that file. The bytes of Raw and Name follow it; see piece.
type note struct{ Raw, Name, Size int64 }

// recorder passes a tar to archive.Apply and notes the pieces of its recipe, so that the layer is
// decompressed only once. That requires a regular tar: the content of each entry ends up in the file of
// its name, and stays there. As long as the tar is regular, the recorder also writes most files itself,
// with a third of Apply's system calls.
type recorder struct {
	in     io.Reader
	root   string
	notes  *os.File
	out    *bufio.Writer // to notes; reports its errors in close
	buffer []byte

	irregular bool
	raw       []byte // bytes of the tar that are in no note and no file
	name      string // of the current entry
	body      int64  // bytes of the entry's content that Apply has yet to read
	written   bool   // the content is in its file already, and Apply discards it

	dir string // the directory that at refers to
	at  *os.File
}

func newRecorder(in io.Reader, root string) (*recorder, error) {
	notes, err := os.Create(root + notesSuffix)
	if err != nil {
		return nil, err
	}
	return &recorder{
		in:     in,
		root:   root,
		notes:  notes,
		out:    bufio.NewWriterSize(notes, 32<<10),
		buffer: make([]byte, compareChunk),
	}, nil
}

// Read relies on tar.Reader, which reads no further than it must.
func (r *recorder) Read(p []byte) (n int, err error) {
	if r.body > 0 {
		n = int(min(int64(len(p)), r.body))
		if !r.written {
			n, err = r.in.Read(p[:n])
		}
		r.body -= int64(n)
		return n, err
	}
	n, err = r.in.Read(p)
	if len(r.raw) > compareChunk {
		r.irregular = true
	}
	if !r.irregular {
		r.raw = append(r.raw, p[:n]...)
	}
	return n, err
}

// entry notes the entry whose header was just read, and reports whether it is left to Apply.
func (r *recorder) entry(h *tar.Header) (left bool, err error) {
	r.name = path.Clean("." + path.Clean("/"+h.Name))
	file := h.Typeflag == tar.TypeReg && !strings.HasPrefix(path.Base(r.name), whiteoutPrefix)
	replacesRoot := file && r.name == "."
	if hasRecord(h, "GNU.sparse.") || replacesRoot {
		r.irregular = true
	}
	if r.irregular {
		return true, nil
	}
	r.written = false
	if file {
		r.body = h.Size
	}
	r.note(pieceName(h.Name), r.body)
	if file && !hasRecord(h, "SCHILY.xattr.") && hasUsualTimes(h) {
		r.written, err = r.write(h)
	}
	return !r.written, err
}

func hasRecord(h *tar.Header, prefix string) bool {
	for k := range h.PAXRecords {
		if strings.HasPrefix(k, prefix) {
			return true
		}
	}
	return false
}

func usualTime(t time.Time) bool { return t.Unix() >= 0 && t.Unix() < 1<<31 }

func (r *recorder) note(name string, size int64) {
	_ = binary.Write(r.out, binary.NativeEndian, note{int64(len(r.raw)), int64(len(name)), size})
	_, _ = r.out.Write(append(r.raw, name...))
	r.raw = r.raw[:0]
}

// write creates a regular file as Apply would, and reports whether it did. It follows no link and replaces
// nothing.
func (r *recorder) write(h *tar.Header) (bool, error) {
	dir, base := path.Split(r.name)
	if r.at == nil || dir != r.dir {
		if err := r.enter(dir); err != nil {
			return false, nil //nolint:nilerr // Apply creates or resolves the directory
		}
	}
	fd, err := unix.Openat(int(r.at.Fd()), base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return false, nil //nolint:nilerr // Apply replaces what is there, or reports the error
	}
	f := os.NewFile(uintptr(fd), r.name)
	n, err := io.CopyBuffer(writerFunc(f.Write), io.LimitReader(r.in, h.Size), r.buffer)
	if err == nil && n < h.Size {
		err = io.ErrUnexpectedEOF
	}
	accessed := h.ModTime
	if h.AccessTime.After(accessed) {
		accessed = h.AccessTime
	}
	times := []unix.Timespec{unix.NsecToTimespec(accessed.UnixNano()), unix.NsecToTimespec(h.ModTime.UnixNano())}
	return true, errors.Join(err, f.Chown(h.Uid, h.Gid), f.Chmod(h.FileInfo().Mode()), f.Close(), // chown clears the setuid bit
		unix.UtimesNanoAt(int(r.at.Fd()), base, times, unix.AT_SYMLINK_NOFOLLOW))
}

// enter opens a directory of the layer, unless its path contains a link.
func (r *recorder) enter(dir string) error {
	root, err := unix.Open(r.root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	fd, err := unix.Openat2(root, "./"+dir, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return err
	}
	r.at.Close() // only a path, or nil
	r.dir = dir
	r.at = os.NewFile(uintptr(fd), dir)
	return nil
}

// hasUsualTimes reports whether all times that an entry sets are usual.
func hasUsualTimes(h *tar.Header) bool {
	if !usualTime(h.ModTime) {
		return false
	}
	return h.AccessTime.IsZero() || usualTime(h.AccessTime)
}

// resolved is told the path at which Apply is about to create the current entry.
func (r *recorder) resolved(h *tar.Header, p string) {
	fi, err := os.Lstat(p)
	mergesDirectories := err == nil && fi.IsDir() && h.Typeflag == tar.TypeDir
	replaces := !errors.Is(err, fs.ErrNotExist) && !mergesDirectories
	if replaces || p != filepath.Join(r.root, r.name) {
		r.irregular = true
	}
}

// close completes the notes, or removes them if the tar is irregular.
func (r *recorder) close() error {
	r.at.Close() // only a path, or nil
	r.note("", 0)
	err := errors.Join(r.out.Flush(), r.notes.Close())
	if r.irregular {
		return os.Remove(r.notes.Name())
	}
	return err
}

// completeRecipe writes the recipe of the layer in dir, which has just been unpacked from the file packed.
func completeRecipe(ctx context.Context, packed, dir string) error {
	notes, err := os.Open(filepath.Join(dir, "fs") + notesSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return writeRecipe(ctx, packed, dir)
	} else if err != nil {
		return err
	}
	defer notes.Close()
	return errors.Join(os.Remove(notes.Name()), encodeRecipe(dir, func(root *os.Root, out pieceEncoder) error {
		return encodeNotes(bufio.NewReaderSize(cancelable(ctx, notes), 32<<10), root, out)
	}))
}

// encodeNotes turns notes into pieces. It reads the attributes only now, since a later hard link can
// change them.
func encodeNotes(notes io.Reader, root *os.Root, out pieceEncoder) error {
	var parent *os.Root // of the last entry, which the next one usually shares
	closeParent := func() {
		if parent != nil {
			parent.Close()
		}
	}
	defer closeParent()
	for last := ""; ; {
		var n note
		if err := binary.Read(notes, binary.NativeEndian, &n); err != nil {
			return err
		}
		data := make([]byte, n.Raw+n.Name)
		if _, err := io.ReadFull(notes, data); err != nil {
			return err
		}
		p := piece{Raw: data[:n.Raw], Name: data[n.Raw:], Size: n.Size}
		if n.Name == 0 { // the end of the tar
			return out.encode(p)
		}
		if dir := path.Dir(string(p.Name)); dir != last {
			closeParent()
			parent, _ = root.OpenRoot(dir)
			last = dir
		}
		if parent != nil { // as in splitter.entry, an entry may have no file
			p.Attributes, p.Modified, _ = attributes(parent, path.Base(string(p.Name)))
		}
		if err := out.encode(p); err != nil {
			return err
		}
	}
}
