package local

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// stream returns a volume's data and the way in which Read made them consistent.
func (b *bed) stream(handle, mount string) ([]byte, string) {
	b.Helper()
	f, how, err := b.d.Reader.Read(b.Context(), Source{Handle: handle, Mount: mount, Pause: time.Minute})
	b.no(err)
	defer f.Close()
	if mount != "" { // the volume can be written again
		b.no(os.WriteFile(filepath.Join(b.target, "later"), []byte("x"), 0o600))
	}
	var out bytes.Buffer
	b.no(sparse.Send(&out, f))
	return out.Bytes(), how
}

// TestData copies a volume that is in use, and one that is not, to another disk.
func TestData(t *testing.T) {
	b, other := newBed(t), newBed(t)
	v := volumes.Persistent{Name: "pv", Handle: "pv", FSType: "ext4", Size: 32 * mib}
	b.use(v, volumes.User{})
	b.no(os.WriteFile(filepath.Join(b.target, "file"), []byte("text"), 0o600)) // not synced
	used, how := b.stream("pv", b.dir)
	if how == Unused {
		t.Errorf("a volume in use was copied as %q", how)
	}
	container := t.TempDir() // which sees the node's mounts
	b.no(unix.Mount(b.dir, container, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(container, unix.MNT_DETACH) })
	b.release(v)
	unused, how := b.stream("pv", "")
	if how != Unused {
		t.Errorf("an unused volume was copied as %q", how)
	}
	for name, data := range map[string][]byte{"used": used, "unused": unused} {
		if len(data) > 16*mib {
			t.Errorf("%s: %d bytes for one small file", name, len(data))
		}
		w := volumes.Persistent{Name: name, Handle: name, Size: 48 * mib, HasData: true}
		err := other.d.Stage(t.Context(), w, other.dir, volumes.User{})
		if err == nil || !strings.Contains(err.Error(), "data are missing") {
			t.Errorf("%s: mounted without its data: %v", name, err)
		}
		b.no(other.d.Images.Write(name, w.Size, bytes.NewReader(data), nil))
		other.use(w, volumes.User{})
		text, err := os.ReadFile(filepath.Join(other.target, "file"))
		if err != nil || string(text) != "text" {
			t.Errorf("%s: the copy has %q, %v", name, text, err)
		}
		if _, err := os.Stat(filepath.Join(other.target, "later")); (err == nil) != (name == "unused") {
			t.Errorf("%s: a file from after the copy: %v", name, err)
		}
		if s, err := other.d.Stats(t.Context(), w, other.target); err != nil || s.Capacity < 40*mib {
			t.Errorf("%s: stats %+v, %v; want a capacity of at least 40 MiB", name, s, err)
		}
		other.release(w)
	}
	// A failure leaves the former data and nothing else.
	if err := other.d.Images.Write("used", mib, bytes.NewReader(used[:len(used)-1]), nil); err == nil || !other.d.Has("used") {
		t.Errorf("a truncated copy: %v", err)
	}
	if err := other.d.Images.Write("x", 1<<60, bytes.NewReader(used), nil); !errors.Is(err, unix.ENOSPC) || other.d.Has("x") {
		t.Errorf("a copy that is too large: %v", err)
	}
	if left, err := os.ReadDir(filepath.Join(other.d.o.Dir, newDir)); err != nil || len(left) != 0 {
		t.Errorf("%v is left, %v", left, err)
	}
	// Replaced data can be restored beside the new data.
	other.no(other.d.Images.Write("used", 48*mib, bytes.NewReader(unused), "about"))
	trash, err := other.d.Trash.List()
	if err != nil || len(trash) != 1 || trash[0].Handle == "used" || string(trash[0].About) != `"about"` {
		t.Fatalf("after data were replaced, the trash has %v, %v", trash, err)
	}
	other.no(other.d.Trash.Undelete(trash[0].Handle))
	if !other.d.Has("used") || !other.d.Has(trash[0].Handle) {
		t.Error("the replaced or the new data are missing")
	}
	other.no(other.d.Trash.Discard("used", nil))
	other.no(other.d.Trash.Discard("used", nil))
	if trash, err := other.d.Trash.List(); err != nil || len(trash) != 1 || other.d.Has("used") {
		t.Errorf("after Discard, the trash has %v, %v", trash, err)
	}
}

func TestKilledWhileDataAreReplaced(t *testing.T) {
	tests := []struct {
		name string
		// undone is the number of the replacement's two renames that noded has not reached.
		undone    int
		wantSize  int64
		wantTrash int
	}{
		{"before the former data are in the trash", 2, 16 * mib, 0},
		{"between the renames", 1, 24 * mib, 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t)
			b.no(b.write("pv", 16, 16))
			b.no(b.write("pv", 24, 24))
			trash, err := b.d.Trash.List()
			b.no(err)
			b.no(os.Rename(b.d.files.dir(liveDir, "pv"), b.d.files.dir(newDir, "pv")))
			if tt.undone == 2 {
				b.no(b.d.Trash.Undelete(trash[0].Handle))
				b.no(os.Rename(b.d.files.dir(liveDir, trash[0].Handle), b.d.files.dir(liveDir, "pv")))
			}

			b.reopen(b.d.o)
			if live, err := b.d.Images.List(); err != nil || len(live) != 1 || live[0].Capacity != tt.wantSize {
				t.Errorf("volumes: got %v, %v; want the data of %d bytes", live, err, tt.wantSize)
			}
			if trash, err := b.d.Trash.List(); err != nil || len(trash) != tt.wantTrash {
				t.Errorf("trash: got %v, %v; want %d volumes", trash, err, tt.wantTrash)
			}
			if left, err := os.ReadDir(filepath.Join(b.d.o.Dir, newDir)); err != nil || len(left) != 0 {
				t.Errorf("%v is left, %v", left, err)
			}
		})
	}
}

// TestFreeze freezes a volume and kills noded, and copies a volume that is too large for the time or the disk.
func TestFreeze(t *testing.T) {
	b := newBed(t)
	b.d.o.DeviceMapper = false
	v := volumes.Persistent{Name: "pv", Handle: "pv", Size: 16 * mib}
	b.use(v, volumes.User{})
	tree, err := b.d.Mounter.Mount(t.Context(), "pv", nil)
	b.no(err)
	if _, _, err := b.d.Reader.Read(t.Context(), Source{Handle: "pv"}); !errors.Is(err, ErrBusy) {
		t.Errorf("a move may copy a mounted image: %v", err)
	}
	_, err = b.d.Freezer.Frozen([]*Tree{tree}, func() error {
		wrote := make(chan error, 1)
		go func() { wrote <- os.WriteFile(filepath.Join(b.target, "file"), []byte("text"), 0o600) }()
		select {
		case err := <-wrote:
			t.Fatalf("a frozen volume was written: %v", err)
		case <-time.After(100 * time.Millisecond):
		}
		b.reopen(b.d.o)
		b.no(<-wrote)
		return nil
	})
	b.no(tree.Close())
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the second noded has not removed the list of frozen volumes: %v", err)
	}
	b.reopen(b.d.o) // which has nothing to thaw

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, how, err := b.d.Reader.Read(ctx, Source{Handle: "pv", Mount: b.dir, Pause: time.Minute})
	if how != FileSnapshot && !errors.Is(err, context.Canceled) {
		t.Errorf("after the client has gone: %v", err)
	}
	_, _, err = b.d.Reader.Read(t.Context(), Source{Handle: "pv", Mount: b.dir})
	if how != FileSnapshot && (err == nil || !strings.Contains(err.Error(), "longer than 0s")) {
		t.Errorf("without time: %v", err)
	}
	b.d.o.FreePercent = 100
	_, _, err = b.d.Reader.Read(t.Context(), Source{Handle: "pv", Mount: b.dir, Pause: time.Minute})
	if how != FileSnapshot && !errors.Is(err, unix.ENOSPC) {
		t.Errorf("without room: %v", err)
	}
	b.no(os.WriteFile(filepath.Join(b.target, "file"), []byte("text"), 0o600)) // nothing is frozen after a failure
}

func TestUndelete(t *testing.T) {
	b := newBed(t)
	v := volumes.Persistent{Name: "pv", Handle: "pv", Size: 16 * mib}
	b.use(v, volumes.User{})
	b.release(v)
	for _, tt := range []struct {
		name string
		do   func(string) error
	}{{"Undelete", b.d.Trash.Undelete}, {"Purge", b.d.Trash.Purge}} {
		if err := tt.do("pv"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s of a volume that is not in the trash: %v, want ErrNotExist", tt.name, err)
		}
		if err := tt.do("../new"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s of a path: %v, want ErrNotExist", tt.name, err)
		}
	}
	b.no(b.d.Trash.Delete("pv", "about"))
	if _, _, err := b.d.Reader.Read(t.Context(), Source{Handle: "../" + trashDir + "/pv"}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("read a path: %v", err)
	}
	b.no(b.d.Trash.Undelete("pv"))
	if !b.d.Has("pv") {
		t.Error("it is not back")
	}
	b.no(b.d.Trash.Delete("pv", "about"))
	b.no(b.d.Trash.Purge("pv"))
	if trash, err := b.d.Trash.List(); err != nil || len(trash) != 0 {
		t.Errorf("the trash has %v, %v", trash, err)
	}
}
