// Package sparse copies files with holes, such as disk images, without the holes.
//
// A stream contains the file's size, then each extent of data as its offset, length and bytes, then
// an empty extent at the end of the file, and the SHA-256 of all that. Numbers are big-endian, with
// 64 bits.
package sparse

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// ErrBroken means that a stream ended early or was changed on its way.
var ErrBroken = errors.New("the volume's data are incomplete or damaged")

// gap is the length of the shortest hole that is left out, in bytes. It limits the number of extents.
const gap = 1 << 20

// extent is a part of a file that has data.
type extent struct{ from, to int64 }

// extents returns all extents of a file. Call it before reading the file: reserved space that is in the page cache,
// because the kernel reads ahead, counts as data.
func extents(f *os.File) ([]extent, error) {
	fd := int(f.Fd())
	if err := unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED); err != nil {
		return nil, err
	}
	var out []extent
	for at := int64(0); ; {
		from, err := unix.Seek(fd, at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // only a hole is left
			return out, nil
		} else if err != nil {
			return nil, err
		}
		if at, err = unix.Seek(fd, from, unix.SEEK_HOLE); err != nil {
			return nil, err
		}
		if last := len(out) - 1; last >= 0 && from-out[last].to < gap {
			out[last].to = at
			continue
		}
		out = append(out, extent{from, at})
	}
}

// Trim releases the space that is reserved for a file but was never written. The file's size and content stay the same.
// Nothing may write to the file meanwhile.
func Trim(f *os.File) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	list, err := extents(f)
	if err != nil {
		return err
	}
	at := int64(0)
	for _, e := range append(list, extent{st.Size(), st.Size()}) {
		if e.from > at {
			if err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, e.from-at); err != nil {
				return fmt.Errorf("release the unused space of %s: %w", f.Name(), err)
			}
		}
		at = e.to
	}
	return nil
}

// Send writes the contents of a file to w.
func Send(w io.Writer, f *os.File) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	list, err := extents(f)
	if err != nil {
		return err
	}
	sum := sha256.New()
	out := bufio.NewWriterSize(w, 1<<20)
	both := io.MultiWriter(out, sum)
	if err := numbers(both, st.Size()); err != nil {
		return err
	}
	for _, e := range list {
		if err := numbers(both, e.from, e.to-e.from); err != nil {
			return err
		}
		if _, err := io.CopyN(both, io.NewSectionReader(f, e.from, e.to-e.from), e.to-e.from); err != nil {
			return err
		}
	}
	if err := numbers(both, st.Size(), 0); err != nil {
		return err
	}
	if _, err := out.Write(sum.Sum(nil)); err != nil {
		return err
	}
	return out.Flush()
}

// Receive writes a stream into a file that has the necessary size and contains only zeros. It checks
// the stream to its end and then syncs the file.
func Receive(r io.Reader, f *os.File) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	sum := sha256.New()
	in := bufio.NewReaderSize(r, 1<<20)
	both := io.TeeReader(in, sum)
	var size, at int64
	if err := read(both, &size); err != nil {
		return err
	}
	if size > st.Size() {
		return fmt.Errorf("the data need a volume of %d bytes, but the volume has %d", size, st.Size())
	}
	for {
		var from, n int64
		if err := read(both, &from, &n); err != nil {
			return err
		}
		if from < at || from > size || n > size-from {
			return ErrBroken
		}
		if n == 0 {
			break
		}
		if _, err := io.CopyN(io.NewOffsetWriter(f, from), both, n); err != nil {
			return broken(err)
		}
		at = from + n
	}
	want := sum.Sum(nil)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(in, got); err != nil {
		return broken(err)
	}
	if string(got) != string(want) {
		return ErrBroken
	}
	return f.Sync()
}

func numbers(w io.Writer, list ...int64) error { return binary.Write(w, binary.BigEndian, list) }

func read(r io.Reader, to ...*int64) error {
	for _, n := range to {
		if err := binary.Read(r, binary.BigEndian, n); err != nil {
			return broken(err)
		}
		if *n < 0 {
			return ErrBroken
		}
	}
	return nil
}

// broken returns ErrBroken for the early end of a stream.
func broken(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrBroken
	}
	return err
}
