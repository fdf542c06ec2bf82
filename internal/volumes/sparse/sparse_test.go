package sparse_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

const size = 64 << 20

// create returns a file of 64 MiB without data.
func create(t *testing.T) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err == nil {
		err = f.Truncate(size)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// image returns a file with two extents of data, the second at its end if full is set.
func image(t *testing.T, full bool) *os.File {
	t.Helper()
	f := create(t)
	offsets := []int64{1 << 20, 40 << 20}
	if full {
		offsets[1] = size - 4096
	}
	for i, at := range offsets {
		if _, err := f.WriteAt(bytes.Repeat([]byte{byte('a' + i)}, 4096), at); err != nil {
			t.Fatal(err)
		}
	}
	return f
}

func equal(t *testing.T, is, want *os.File) {
	t.Helper()
	a, err := os.ReadFile(is.Name())
	if err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(want.Name()); err != nil || !bytes.Equal(a, b) {
		t.Errorf("the copy of %d bytes differs, %v", len(b), err)
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(is.Fd()), &st); err != nil || st.Blocks*512 > 1<<20 {
		t.Errorf("the copy takes %d bytes on disk, %v", st.Blocks*512, err)
	}
}

func TestCopy(t *testing.T) {
	for _, full := range []bool{false, true} {
		from, received, copied := image(t, full), create(t), create(t)
		var stream bytes.Buffer
		if err := sparse.Send(&stream, from); err != nil {
			t.Fatal(err)
		}
		layout, err := sparse.Scan(from)
		if n := layout.Bytes(); err != nil || n < 8192 || n > 1<<20 || stream.Len() > int(n)+1000 {
			t.Errorf("full %v: %d bytes of data became a stream of %d, %v", full, n, stream.Len(), err)
		}
		if err := sparse.Receive(&stream, received); err != nil {
			t.Fatal(err)
		}
		equal(t, received, from)
		if err := errors.Join(copied.Truncate(layout.Size), layout.Allocate(copied), layout.Copy(t.Context(), copied, from)); err != nil {
			t.Fatal(err)
		}
		equal(t, copied, from)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	from := image(t, false)
	layout, err := sparse.Scan(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := layout.Copy(ctx, create(t), from); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
}

func TestPrefix(t *testing.T) {
	f := create(t)
	for _, at := range []int64{0, 4 << 20, 8 << 20} {
		if _, err := f.WriteAt(bytes.Repeat([]byte{1}, 128<<10), at); err != nil {
			t.Fatal(err)
		}
	}
	layout, err := sparse.Scan(f)
	const size = 4<<20 + 4096
	if got := layout.Prefix(size); err != nil || got.Size != size || got.Bytes() != 128<<10+4096 {
		t.Errorf("got %+v, %v; want the first extent and one block of the second", got, err)
	}
}

func TestBroken(t *testing.T) {
	var stream bytes.Buffer
	if err := sparse.Send(&stream, image(t, false)); err != nil {
		t.Fatal(err)
	}
	complete := stream.Bytes()
	for _, n := range []int{0, 7, 8, 20, 4000, len(complete) - 33, len(complete) - 1} {
		if err := sparse.Receive(bytes.NewReader(complete[:n]), create(t)); !errors.Is(err, sparse.ErrBroken) {
			t.Errorf("%d of %d bytes: %v", n, len(complete), err)
		}
	}
	for _, at := range []int{0, 8, 16, 100, len(complete) - 1} {
		bad := bytes.Clone(complete)
		bad[at] ^= 0x80
		if err := sparse.Receive(bytes.NewReader(bad), create(t)); !errors.Is(err, sparse.ErrBroken) {
			t.Errorf("changed byte %d: %v", at, err)
		}
	}
	small := create(t)
	if err := small.Truncate(1 << 20); err != nil {
		t.Fatal(err)
	}
	if err := sparse.Receive(&stream, small); err == nil || !strings.Contains(err.Error(), "the volume has 1048576") {
		t.Errorf("too large: %v", err)
	}
}
