package filecopy

import (
	"archive/tar"
	"bytes"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// wantFiles checks the regular files below a directory, which are given as "NAME=TEXT NAME=TEXT".
func wantFiles(t *testing.T, dir, want string) {
	t.Helper()
	var found []string
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(dir + "/" + name)
		found = append(found, name+"="+string(text))
		return err
	}))
	if got := strings.Join(found, " "); got != want {
		t.Errorf("%s has the files %q, want %q", dir, got, want)
	}
}

func TestCopyReplacesOnlyItsOwnFiles(t *testing.T) {
	enterTree(t)
	var archive bytes.Buffer
	must(t, os.Link("old", "dst/file"), os.WriteFile("dst/other", []byte("other"), 0o644), os.Chmod("dst", 0o710),
		Source{Path: "src/."}.Pack(&archive, io.Discard))
	must(t, Destination{Path: "dst", Name: "."}.Unpack(&archive, io.Discard))
	wantFiles(t, ".", "dst/file=new dst/other=other old=old src/file=new")
	info, err := os.Stat("dst")
	must(t, err)
	if mode := info.Mode().Perm(); mode != 0o710 {
		t.Errorf("the existing directory has the mode %o, want 710", mode)
	}
}

func TestFailedCopyLosesNothing(t *testing.T) {
	for _, c := range []struct {
		name, source string
		entry        tar.Header
	}{
		{"a file that is cut off", "file", tar.Header{Name: "file", Size: 10}},
		{"a tree that is cut off", "", tar.Header{Name: "sub/file", Size: 10}},
		{"a file over a directory", "", tar.Header{Name: "sub"}},
		{"a link over a directory", "", tar.Header{Name: "sub", Typeflag: tar.TypeSymlink, Linkname: "file"}},
		{"a directory over a file", "", tar.Header{Name: "file/", Typeflag: tar.TypeDir}},
		{"a hard link to nothing", "", tar.Header{Name: "file", Typeflag: tar.TypeLink, Linkname: "missing"}},
		{"a hard link to the outside", "", tar.Header{Name: "file", Typeflag: tar.TypeLink, Linkname: "../old"}},
		{"a hard link to a neighbour", "file", tar.Header{Name: "file", Typeflag: tar.TypeLink, Linkname: "file/sub/file"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			enterTree(t)
			var archive bytes.Buffer
			must(t, os.Mkdir("dst/sub", 0o755), os.WriteFile("dst/file", []byte("a"), 0o644),
				os.WriteFile("dst/sub/file", []byte("b"), 0o644), tar.NewWriter(&archive).WriteHeader(&c.entry))
			if err := (Destination{Path: "dst", Name: c.source}).Unpack(&archive, io.Discard); err == nil {
				t.Error("the copy has succeeded")
			}
			wantFiles(t, "dst", "file=a sub/file=b")
		})
	}
}

func TestInterruptedCopyLeavesReadableDirectories(t *testing.T) {
	enterTree(t)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	must(t, w.WriteHeader(&tar.Header{Name: "site/", Typeflag: tar.TypeDir, Mode: 0o755}),
		w.WriteHeader(&tar.Header{Name: "site/sub/", Typeflag: tar.TypeDir, Mode: 0o555}),
		w.WriteHeader(&tar.Header{Name: "site/sub/file", Size: 10}))
	if err := (Destination{Path: "dst", Name: "site"}).Unpack(&archive, io.Discard); err == nil {
		t.Fatal("the copy has succeeded")
	}
	for _, dir := range []string{"dst/site", "dst/site/sub"} {
		info, err := os.Stat(dir)
		must(t, err)
		if mode := info.Mode().Perm(); mode != 0o755 {
			t.Errorf("%s has the mode %o, want 755", dir, mode)
		}
	}
}
