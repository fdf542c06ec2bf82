package sparse

import (
	"context"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// step is how much Copy copies between two checks of its context, in bytes.
const step = 1 << 20

// Layout says where a file has data.
type Layout struct {
	// Size is the size of the file, in bytes.
	Size    int64
	extents []extent
}

// Scan returns the layout of a file. Call it before reading the file.
func Scan(f *os.File) (Layout, error) {
	st, err := f.Stat()
	if err != nil {
		return Layout{}, err
	}
	list, err := extents(f)
	return Layout{Size: st.Size(), extents: list}, err
}

// Prefix returns the layout of the first size bytes.
func (l Layout) Prefix(size int64) Layout {
	prefix := Layout{Size: min(l.Size, size)}
	for _, e := range l.extents {
		if e.from < size {
			prefix.extents = append(prefix.extents, extent{e.from, min(e.to, size)})
		}
	}
	return prefix
}

// Bytes returns how many bytes Copy copies.
func (l Layout) Bytes() (n int64) {
	for _, e := range l.extents {
		n += e.to - e.from
	}
	return n
}

// Allocate reserves the space that Copy needs in a file.
func (l Layout) Allocate(f *os.File) error {
	for _, e := range l.extents {
		if err := unix.Fallocate(int(f.Fd()), 0, e.from, e.to-e.from); err != nil {
			return fmt.Errorf("reserve %d bytes for a copy: %w", l.Bytes(), err)
		}
	}
	return nil
}

// Copy copies data with this layout into a file that has the necessary size and contains only zeros. It stops when ctx ends.
// The copy shares no extent with the original, as it could after copy_file_range.
func (l Layout) Copy(ctx context.Context, to *os.File, from io.ReaderAt) error {
	buffer := make([]byte, step)
	for _, e := range l.extents {
		for at := e.from; at < e.to; at += step {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			b := buffer[:min(e.to-at, step)]
			if _, err := from.ReadAt(b, at); err != nil {
				return err
			}
			if _, err := to.WriteAt(b, at); err != nil {
				return err
			}
		}
	}
	return nil
}
