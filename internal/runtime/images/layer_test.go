package images

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// mounted mounts the image with overlayfs and calls f with its root, in a mount namespace that ends
// with its thread.
func mounted(t *testing.T, img Image, f func(root string)) {
	t.Helper()
	dir := t.TempDir()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread and its namespace end here
		done <- func() error {
			if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_FS); err != nil {
				return err
			}
			if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
				return err
			}
			lowers := append(slices.Clone(img.Layers), t.TempDir())
			if err := unix.Mount("overlay", dir, "overlay", 0, "lowerdir="+strings.Join(lowers, ":")); err != nil {
				return err
			}
			f(dir)
			return nil
		}()
	}()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// tree lists all files below root with their contents.
func tree(t *testing.T, root string) []string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(root, func(p string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, _ := filepath.Rel(root, p)
		if target, err := os.Readlink(p); err == nil {
			out = append(out, rel+" -> "+target)
			return nil
		}
		body, err := os.ReadFile(p)
		out = append(out, rel+"="+string(body))
		return err
	})
	if err != nil {
		t.Error(err)
	}
	return out
}

func TestWhiteouts(t *testing.T) {
	file := func(name string) testimage.File { return testimage.File{Name: name, Body: []byte("1")} }
	newer := func(name string) testimage.File { return testimage.File{Name: name, Body: []byte("2")} }
	dir := func(name string) testimage.File { return testimage.File{Name: name, Dir: true} }
	below := testimage.Layer{
		dir("gone"), file("gone/a"), dir("opaque"), file("opaque/a"), file("opaque/b"), dir("part"), file("part/a"), file("part/b"),
		file("one"), dir("anew"), file("anew/a"), dir("turned"), file("turned/a"), file("file"), dir("late"), file("late/a"),
		dir("bare"), file("bare/a"), file("linked/sub/a"), file("other/sub/a"),
	}
	above := testimage.Layer{
		file(".wh.gone"), file(".wh.one"), file("part/.wh.a"),
		dir("opaque"), file("opaque/.wh..wh..opq"), newer("opaque/c"),
		file(".wh.anew"), dir("anew"), newer("anew/b"), // deleted, then created again
		dir("late"), newer("late/b"), file(".wh.late"), // created, then deleted
		file(".wh.turned"), newer("turned"), // a file replaces a directory
		file(".wh.file"), dir("file"), newer("file/x"), file(".wh..wh.plnk"),
		file(".wh.bare"), newer("bare/b"), // created again without its own entry
		file("linked/.wh.sub"), {Name: "linked", Symlink: "other"}, newer("other/sub/b"), // the whiteout must not affect other
	}
	b := newBench(t)
	b.push(t, "w:1", testimage.Spec{Layers: []testimage.Layer{below, above}})
	img := must(b.Pull(t.Context(), b.host+"/w:1"))(t)
	want := []string{"anew/b=2", "bare/b=2", "file/x=2", "late/b=2", "linked -> other", "opaque/c=2", "other/sub/a=1", "other/sub/b=2",
		"part/b=1", "turned=2"}
	mounted(t, img, func(root string) {
		if got := tree(t, root); !slices.Equal(got, want) {
			t.Errorf("overlayfs shows %v\nwant %v", got, want)
		}
	})
}

func TestFilesKeepWhatTheyAre(t *testing.T) {
	b := newBench(t)
	b.push(t, "f:1", testimage.Spec{Layers: []testimage.Layer{{
		{Name: "a", Body: []byte("x"), Mode: 0o4755, UID: 5, GID: 6,
			Xattrs: map[string]string{"user.k": "v", "trusted.overlay.redirect": "/etc"}},
		{Name: "b", Hardlink: "a", Mode: 0o4755, UID: 5, GID: 6}, {Name: "c", Symlink: "/a"}, {Name: "d", Dir: true, Mode: 0o1777, UID: 9},
	}}})
	img := must(b.Pull(t.Context(), b.host+"/f:1"))(t)
	stat := func(name string) *syscall.Stat_t {
		fi := must(os.Lstat(filepath.Join(img.Layers[0], name)))(t)
		return fi.Sys().(*syscall.Stat_t)
	}
	if a, l := stat("a"), stat("b"); a.Ino != l.Ino || a.Nlink != 2 {
		t.Error("the hard link is a file of its own")
	}
	if a := stat("a"); a.Uid != 5 || a.Gid != 6 || a.Mode&0o7777 != 0o4755 {
		t.Errorf("a is %d:%d %o", a.Uid, a.Gid, a.Mode)
	}
	if d := stat("d"); d.Uid != 9 || d.Mode&0o7777 != 0o1777 {
		t.Errorf("d is %d %o", d.Uid, d.Mode)
	}
	if target := must(os.Readlink(filepath.Join(img.Layers[0], "c")))(t); target != "/a" {
		t.Errorf("c points to %s", target)
	}
	var v [16]byte
	if n, err := unix.Lgetxattr(filepath.Join(img.Layers[0], "a"), "user.k", v[:]); err != nil || string(v[:n]) != "v" {
		t.Errorf("attribute %q, %v", v[:max(n, 0)], err)
	}
	if _, err := unix.Lgetxattr(filepath.Join(img.Layers[0], "a"), "trusted.overlay.redirect", v[:]); err == nil {
		t.Error("a layer can set the attributes of overlayfs")
	}
}

// TestUnlistedDirectoriesInherit checks that a layer with tmp/x but without an entry for tmp does
// not reset the owner and mode of /tmp.
func TestUnlistedDirectoriesInherit(t *testing.T) {
	b := newBench(t)
	b.push(t, "i:1", testimage.Spec{Layers: []testimage.Layer{
		{{Name: "tmp", Dir: true, Mode: 0o1777, UID: 7, GID: 8}, {Name: "lib", Symlink: "/usr/lib"},
			{Name: "usr/lib", Dir: true, Mode: 0o700}},
		{{Name: "other", Body: []byte("x")}},
		{{Name: "tmp/deep/x", Body: []byte("x")}, {Name: "lib/y", Body: []byte("y")}},
	}})
	img := must(b.Pull(t.Context(), b.host+"/i:1"))(t)
	mounted(t, img, func(root string) {
		fi, err := os.Stat(filepath.Join(root, "tmp"))
		if err != nil {
			t.Error(err)
			return
		}
		st := fi.Sys().(*syscall.Stat_t)
		if st.Mode&0o7777 != 0o1777 || st.Uid != 7 || st.Gid != 8 {
			t.Errorf("/tmp is %o of %d:%d", st.Mode&0o7777, st.Uid, st.Gid)
		}
	})
}

// TestOpaqueRoot checks that an opaque root hides all layers below.
func TestOpaqueRoot(t *testing.T) {
	file := func(name, body string) testimage.File { return testimage.File{Name: name, Body: []byte(body)} }
	b := newBench(t)
	b.push(t, "o:1", testimage.Spec{Layers: []testimage.Layer{
		{file("a", "1"), file("d/a", "1"), {Name: "tmp", Dir: true, Mode: 0o1777}},
		{file(".wh..wh..opq", ""), file("b", "2"), file("d/b", "2")},
		{file("c", "3"), file("d/c", "3")},
	}})
	img := must(b.Pull(t.Context(), b.host+"/o:1"))(t)
	mounted(t, img, func(root string) {
		if got, want := tree(t, root), []string{"b=2", "c=3", "d/b=2", "d/c=3"}; !slices.Equal(got, want) {
			t.Errorf("overlayfs shows %v\nwant %v", got, want)
		}
	})
}

// outline lists all attributes of the files below dir that a layer could change.
func outline(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(p string, _ os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := os.Lstat(p)
		if err != nil {
			return err
		}
		st := fi.Sys().(*syscall.Stat_t)
		var names [4096]byte
		n, err := unix.Llistxattr(p, names[:])
		fmt.Fprintln(&out, p, fi.Mode(), fi.Size(), fi.ModTime(), st.Uid, st.Gid, st.Nlink, string(names[:max(n, 0)]))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestNoEntryChangesWhatLiesOutside(t *testing.T) {
	outside := t.TempDir()
	for _, err := range []error{
		os.MkdirAll(filepath.Join(outside, "dir/sub"), 0o755), os.WriteFile(filepath.Join(outside, "file"), []byte("x"), 0o600),
		os.WriteFile(filepath.Join(outside, "dir/file"), []byte("x"), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	up := strings.Repeat("../", 20) + outside[1:]
	file := func(name string) testimage.File {
		return testimage.File{Name: name, Body: []byte("evil"), Mode: 0o777, UID: 5}
	}
	link := func(name, to string) testimage.File { return testimage.File{Name: name, Symlink: to} }
	dir := func(name string) testimage.File { return testimage.File{Name: name, Dir: true, Mode: 0o777, UID: 5} }
	attr := map[string]string{"user.evil": "x"}
	before := outline(t, outside)
	b := newBench(t)
	n := 0
	for name, layer := range map[string]testimage.Layer{
		"a name with ..":                     {file(up + "/new"), dir(up + "/dir"), file(up + "/file")},
		"a name below a link":                {link("a", outside), file("a/new"), file("a/file"), dir("a/dir")},
		"a whiteout below a link":            {link("a", outside), file("a/.wh.file"), file("a/.wh.dir"), file("a/.wh..wh..opq")},
		"a link after the whiteout":          {file("a/.wh.dir"), file("a/.wh.file"), file("a/.wh.none"), link("a", outside)},
		"a relative link after the whiteout": {file("a/.wh.dir"), file("a/.wh.none"), link("a", up)},
		"a link further up":                  {file("a/dir/.wh.sub"), file("a/dir/.wh.none"), link("a", outside)},
		"a link in place of what is hidden":  {file(".wh.a"), link("a", filepath.Join(outside, "dir"))},
		"a link after the opaque mark":       {file("a/dir/.wh..wh..opq"), link("a", outside)},
		"a link after a directory":           {dir("a"), dir("a/dir"), link("a", outside)},
		"a link after files without entries": {file("a/dir/x"), link("a", outside)},
		"a hard link to the outside":         {{Name: "a", Hardlink: up + "/file", Mode: 0o777, UID: 5}},
		"a hard link through a link":         {link("a", outside), {Name: "b", Hardlink: "a/file", Mode: 0o777, UID: 5}},
		"a hard link to a link": {link("a", filepath.Join(outside, "file")),
			{Name: "b", Hardlink: "a", Mode: 0o777, UID: 5, Xattrs: attr}, file("b")},
		"attributes of a link":                {{Name: "a", Symlink: filepath.Join(outside, "file"), Mode: 0o777, UID: 5, Xattrs: attr}},
		"a whiteout of the directory above":   {file(".wh..."), file("a/.wh...")},
		"a whiteout of the directory outside": {file(up + "/.wh.dir")},
	} {
		n++
		ref := fmt.Sprintf("evil:%d", n)
		b.push(t, ref, testimage.Spec{Layers: []testimage.Layer{{dir("a/dir/sub")}, layer}})
		_, err := b.Pull(t.Context(), b.host+"/"+ref)
		if after := outline(t, outside); after != before {
			t.Errorf("%s (pull: %v) changed the directory outside from\n%sto\n%s", name, err, before, after)
			before = after
		}
	}
}

func TestPath(t *testing.T) {
	b := newBench(t)
	link := func(name, to string) testimage.File { return testimage.File{Name: name, Symlink: to} }
	b.push(t, "p:1", testimage.Spec{Layers: []testimage.Layer{
		{{Name: "usr/lib/f", Body: []byte("x")}, {Name: "run", Dir: true}, link("var/run", "/run"), link("gone", "usr"),
			link("hidden/link", "/usr")},
		{link("abs", "/usr/lib"), link("rel", "usr/./lib"), link("loop", "loop"), link("out", "../../../../etc"),
			link("usr/up", "../usr/lib/../lib/f")},
		{{Name: ".wh.gone"}, {Name: "hidden/.wh..wh..opq"}},
	}})
	img := must(b.Pull(t.Context(), b.host+"/p:1"))(t)
	for name, want := range map[string]string{
		"/": "/", "/var/run/": "/run", "/var/run/secrets/x": "/run/secrets/x", "/var/lib/x": "/var/lib/x", "/none/x": "/none/x",
		"/abs/f": "/usr/lib/f", "rel/f": "/usr/lib/f", "/usr/up": "/usr/lib/f", "/usr/lib/../lib/f": "/usr/lib/f",
		"/usr/lib/f/g": "/usr/lib/f/g",
		"/out/passwd":  "/etc/passwd", "/gone/x": "/gone/x", "/hidden/link/x": "/hidden/link/x",
	} {
		if got, err := img.Path(name); err != nil || got != want {
			t.Errorf("%s leads to %q, %v; want %q", name, got, err, want)
		}
	}
	if got, err := img.Path("/loop"); err == nil {
		t.Errorf("a link to itself leads to %s", got)
	}
}
