package images

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// pullSome pulls images that share two layers and have one of their own, and returns their IDs.
func (b *bench) pullSome(t *testing.T, names ...string) []string {
	var ids []string
	for _, n := range names {
		spec := two()
		spec.Layers = append(spec.Layers, testimage.Layer{{Name: "n", Body: []byte(n)}})
		b.push(t, n, spec)
		ids = append(ids, must(b.Pull(t.Context(), b.host+"/"+n))(t).ID)
	}
	return ids
}

func (b *bench) collect(t *testing.T, c Collection, want ...string) {
	t.Helper()
	if got := must(b.Collect(t.Context(), c))(t); !slices.Equal(got.Images, want) || len(want) > 0 && got.Bytes == 0 {
		t.Errorf("collected %+v, want %v", got, want)
	}
}

func never() bool { return false }

func is(id string) func(Image) bool { return func(i Image) bool { return i.ID == id } }

func TestCollect(t *testing.T) {
	b := newBench(t)
	ids := b.pullSome(t, "a:1", "b:1", "c:1", "d:1")
	var file bytes.Buffer
	must(0, testimage.WriteDocker(&file, map[string]*testimage.Image{"kept:1": must(testimage.Build(two()))(t)}))(t)
	must(b.Import(t.Context(), &file))(t)
	if got := b.Collectable(is(ids[0])); len(got) != 3 || slices.ContainsFunc(got, is(ids[0])) {
		t.Errorf("collectable: %v, want the three pulled images that are not in use", got)
	}
	b.collect(t, Collection{})
	b.collect(t, Collection{Enough: func() bool { return true }, MaxAge: time.Hour})
	b.collect(t, Collection{Enough: never, MinAge: time.Hour})
	b.Lookup(b.host + "/a:1")
	b.collect(t, Collection{Enough: func() bool { return len(b.List()) == 4 }}, ids[1])
	startsMeanwhile := func(i Image) bool { b.Lookup(b.host + "/d:1"); return i.ID == ids[2] }
	b.collect(t, Collection{Enough: never, InUse: startsMeanwhile}, ids[0])
	if n := len(must(os.ReadDir(b.disk.path("layers")))(t)); n != 4 {
		t.Errorf("%d layers are left, want 2 shared ones and those of c and d", n)
	}
	if u := must(b.Usage())(t); u.Images == 0 || u.Total == 0 || u.Free > u.Total {
		t.Errorf("usage %+v", u)
	}
}

func TestIndexIsLimited(t *testing.T) {
	b := newBench(t)
	importImage := func(name string) {
		spec := two()
		spec.Cmd = []string{name}
		var file bytes.Buffer
		must(0, testimage.WriteDocker(&file, map[string]*testimage.Image{name: must(testimage.Build(spec))(t)}))(t)
		must(b.Import(t.Context(), &file))(t)
	}
	importImage("oldest:1")
	ids := b.pullSome(t, "a:1", "b:1", "c:1", "d:1", "e:1", "f:1")
	size, _ := b.catalog.snapshot().size("")
	b.catalog.cfg.MaxIndex = 2 * size
	b.pullSome(t, "f:1")
	b.push(t, "new:1", two())
	if _, err := b.Pull(t.Context(), b.host+"/new:1"); err == nil || !strings.Contains(err.Error(), "index is full") {
		t.Errorf("a pull into a full index: %v", err)
	}
	b.collect(t, Collection{MinAge: time.Hour})
	b.collect(t, Collection{InUse: is(ids[0])}, ids[1:5]...)
	must(b.Pull(t.Context(), b.host+"/new:1"))(t)
	size, _ = b.catalog.snapshot().size("")
	b.catalog.cfg.MaxIndex = size + 1
	other := two()
	other.Cmd = []string{"other"}
	b.push(t, "other:1", other)
	id := must(b.Pull(WithOwner(t.Context(), "shop"), b.host+"/other:1"))(t).ID
	if owner := b.catalog.snapshot()[id].Owner; owner != "shop" {
		t.Errorf("the image belongs to %q, want shop", owner)
	}
	b.catalog.cfg.MaxIndex = 1
	importImage("newest:1")
}

// changeTimes lists the files of the store with the times of their last changes.
func (b *bench) changeTimes(t *testing.T) (out []string) {
	must(0, filepath.Walk(b.dir, func(path string, fi fs.FileInfo, err error) error {
		if err == nil {
			out = append(out, fmt.Sprint(path, fi.Sys().(*syscall.Stat_t).Ctim))
		}
		return err
	}))(t)
	return out
}

func TestLastUseSurvivesRestartsWithoutWrites(t *testing.T) {
	b := newBench(t)
	ids := b.pullSome(t, "running:1", "old:1", "recent:1", "future:1")
	for i, hours := range []time.Duration{-100, -100, -10, 1000} {
		b.catalog.used[ids[i]] = time.Now().Add(hours * time.Hour)
	}
	b.collect(t, Collection{InUse: is(ids[0])})
	before := b.changeTimes(t)
	b.reopen(t)
	b.collect(t, Collection{InUse: is(ids[0])})
	b.Lookup(ids[0])
	b.reopen(t)
	if after := b.changeTimes(t); !slices.Equal(before, after) {
		t.Errorf("an idle store has written: %v", without(after, before))
	}
	b.collect(t, Collection{MaxAge: 50 * time.Hour}, ids[1]) // the container of running:1 ended while the store was closed
	b.collect(t, Collection{Enough: never, InUse: is(ids[0])}, ids[2], ids[3])
}

func TestFullAndReadOnlyDisk(t *testing.T) {
	b := newBench(t)
	must(0, b.Close())(t)
	b.dir = t.TempDir()
	must(0, unix.Mount("tmpfs", b.dir, "tmpfs", 0, "size=1m,nr_inodes=200"))(t)
	defer func() { _ = unix.Unmount(b.dir, unix.MNT_DETACH) }()
	b.open(t)
	ids := b.pullSome(t, "a:1", "b:1", "c:1")
	must(0, b.Close())(t)
	must(0, os.Remove(b.disk.path("tmp")))(t) // Open cannot create it on this disk
	must(0, os.Remove(b.disk.path(indexCopy)))(t)

	must(0, unix.Mount("", b.dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))(t)
	b.open(t)
	if _, ok := b.Lookup(b.host + "/a:1"); !ok {
		t.Error("no image on the read-only disk")
	}
	must(0, b.Close())(t)
	must(0, unix.Mount("", b.dir, "", unix.MS_REMOUNT, ""))(t)

	files := 0
	fill := func() {
		for range 300 {
			files++
			_ = os.WriteFile(b.disk.path(fmt.Sprint("filler", files)), make([]byte, 64<<10), 0o600) // fails once the disk is full
		}
	}
	fill()
	b.open(t)
	if u := must(b.Usage())(t); u.Free > 0 || u.FreeInodes > 0 {
		t.Fatalf("the disk is not full: %+v", u)
	}
	must(0, b.Remove(t.Context(), ids[0]))(t)
	fill()
	b.collect(t, Collection{InUse: is(ids[2]), Enough: func() bool { fill(); return false }}, ids[1])
	fill()
	b.reopen(t)
	if l := b.List(); len(l) != 1 || l[0].ID != ids[2] {
		t.Errorf("left: %+v", l)
	}
	for _, path := range must(filepath.Glob(b.disk.path("filler*")))(t) {
		must(0, os.Remove(path))(t)
	}
	b.pullSome(t, "a:1")
}

func TestIndexIsRebuilt(t *testing.T) {
	b := newBench(t)
	id := b.pullSome(t, "a:1")[0]
	for _, damage := range []string{"", `{"for`, "null", `{"format":1,"images":{"../x":{"id":"../x"}}}`} {
		for _, file := range []string{indexCopy, indexFile} {
			put(t, b.disk.path(file), damage)
			if damage == "" {
				must(0, os.Remove(b.disk.path(file)))(t)
			}
			b.reopen(t)
			if img, _ := b.Lookup(b.host + "/a:1"); img.ID != id {
				t.Fatalf("the image is lost after %s became %q", file, damage)
			}
		}
	}
	put(t, b.disk.path(indexFile), "")
	put(t, b.disk.path(indexCopy), "")
	b.reopen(t)
	b.collect(t, Collection{Enough: never, InUse: is(id)})
	if l := b.List(); len(l) != 1 || l[0].ID != id || !exists(l[0].Layers[0]) {
		t.Errorf("without the index and its copy: %+v", l)
	}
}
