package filecopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"testing"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// enterTree changes to a new directory with src/file, src/link, the empty directory dst and the file old.
func enterTree(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.Mkdir("src", 0o755), os.Mkdir("dst", 0o755), os.WriteFile("old", []byte("old"), 0o644),
		os.WriteFile("src/file", []byte("new"), 0o600), os.Chmod("src/file", 0o750|fs.ModeSetuid), os.Symlink("file", "src/link"))
}

func TestRulesOfDocker(t *testing.T) {
	for _, c := range []struct {
		name, from, to, want string // want is empty for an error
		follow               bool
	}{
		{name: "file to a new name", from: "src/file", to: "dst/x", want: "dst/x"},
		{name: "file to a missing directory", from: "src/file", to: "dst/x/"},
		{name: "file over a file", from: "src/file", to: "old", want: "old"},
		{name: "file into a directory", from: "src/file", to: "dst", want: "dst/file"},
		{name: "directory to a new name", from: "src", to: "dst/x", want: "dst/x/link"},
		{name: "directory over a file", from: "src", to: "old"},
		{name: "directory into a directory", from: "src/", to: "dst", want: "dst/src/file"},
		{name: "contents", from: "src/.", to: "dst", want: "dst/file"},
		{name: "missing parent", from: "src", to: "dst/x/y"},
		{name: "followed link", from: "src/link", to: "dst", want: "dst/link", follow: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			enterTree(t)
			var archive bytes.Buffer
			source := Source{Path: c.from, FollowLink: c.follow}
			must(t, source.Pack(&archive, io.Discard))
			err := Destination{Path: c.to, Name: source.Name()}.Unpack(&archive, io.Discard)
			if (err != nil) != (c.want == "") {
				t.Fatalf("got %v, want the file %q", err, c.want)
			} else if err != nil {
				return
			}
			text, err := os.ReadFile(c.want)
			info, statErr := os.Stat(c.want)
			must(t, err, statErr)
			if string(text) != "new" || info.Mode() != 0o750 {
				t.Errorf("got %q with the mode %v, want the source without setuid", text, info.Mode())
			}
		})
	}
}

func TestHostileArchiveChangesOnlyItsTarget(t *testing.T) {
	top := tar.Header{Name: "x/", Typeflag: tar.TypeDir, Mode: 0o755}
	for _, c := range []struct {
		name, source string
		entries      []tar.Header
	}{
		{"another name", "x", []tar.Header{{Name: "old"}}},
		{"a neighbour", "x", []tar.Header{top, {Name: "old"}}},
		{"a parent", "x", []tar.Header{top, {Name: "x/../old"}}},
		{"through a link", "x", []tar.Header{top, {Name: "x/l", Typeflag: tar.TypeSymlink, Linkname: ".."}, {Name: "x/l/old"}}},
		{"onto a link", "x", []tar.Header{top, {Name: "x/l", Typeflag: tar.TypeSymlink, Linkname: "../old"}, {Name: "x/l"}}},
		{"a link as the top", "x", []tar.Header{{Name: "x", Typeflag: tar.TypeSymlink, Linkname: "."}, {Name: "x/old"}}},
		{"an earlier link", "planted", []tar.Header{{Name: "planted/", Typeflag: tar.TypeDir}, {Name: "planted/old"}}},
		{"cut off", "old", []tar.Header{{Name: "old", Size: 10}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			enterTree(t)
			must(t, os.Symlink(".", "planted"))
			var archive bytes.Buffer
			w := tar.NewWriter(&archive)
			for _, h := range c.entries {
				must(t, w.WriteHeader(&h))
			}
			result := Destination{Path: ".", Name: c.source}.Unpack(&archive, io.Discard)
			if text, err := os.ReadFile("old"); string(text) != "old" {
				t.Errorf("the file old has %q, %v, after the result %v", text, err, result)
			}
		})
	}
}

func TestLinkOfAnEarlierCopyIsNotFollowed(t *testing.T) {
	for _, to := range []string{"dst/file", "dst/dir", "dst/dir/", "dst/dir/.", "dst/dir/old", "dst/dir/src/../old"} {
		t.Run(to, func(t *testing.T) {
			enterTree(t)
			var archive bytes.Buffer
			must(t, os.Symlink("../old", "dst/file"), os.Symlink("..", "dst/dir"), Source{Path: "src/file"}.Pack(&archive, io.Discard))
			d := Destination{Path: to, Name: "old"}
			if err := d.Unpack(bytes.NewReader(archive.Bytes()), io.Discard); err == nil {
				t.Error("the copy has followed the link")
			}
			d.FollowLinks = true
			must(t, d.Unpack(&archive, io.Discard))
		})
	}
}
