package backupworker

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// entry is a member of an archive. text is the content of a file, or the target of a link.
type entry struct {
	kind       byte
	name, text string
}

func archiveOf(t *testing.T, entries ...entry) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, e := range entries {
		h := &tar.Header{Typeflag: e.kind, Name: e.name, Mode: 0o750, Uid: os.Getuid(), Gid: os.Getgid()}
		if e.kind == tar.TypeSymlink {
			h.Linkname = e.text
		} else {
			h.Size = int64(len(e.text))
		}
		no(t, w.WriteHeader(h))
		_, err := io.WriteString(w, e.text[:h.Size])
		no(t, err)
	}
	no(t, w.Close())
	return archive.Bytes()
}

// contents returns the text of each regular file below a directory.
func contents(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	root := os.DirFS(dir)
	no(t, fs.WalkDir(root, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		text, err := fs.ReadFile(root, name)
		files[name] = string(text)
		return err
	}))
	return files
}

// TestExtract extracts into volume, which has the file old and a link to the directory beside it.
func TestExtract(t *testing.T) {
	zeros := strings.Repeat("\x00", 10000)
	for _, c := range []struct {
		name    string
		entries []entry
		// cut is the length at which the archive is cut off, or 0.
		cut   int
		want  map[string]string
		fails bool
	}{
		{name: "an empty archive empties the volume", want: map[string]string{}},
		{
			name:    "files replace the former content",
			entries: []entry{{tar.TypeDir, "data/dir", ""}, {tar.TypeReg, "data/dir/new", "text"}},
			want:    map[string]string{"dir/new": "text"},
		},
		{
			name:    "zeros at the start, in the middle and at the end",
			entries: []entry{{tar.TypeReg, "data/sparse", zeros + "a" + zeros + "b" + zeros}},
			want:    map[string]string{"sparse": zeros + "a" + zeros + "b" + zeros},
		},
		{
			name:    "a path cannot lead out",
			entries: []entry{{tar.TypeReg, "data/../../beside/file", "text"}},
			fails:   true,
		},
		{
			name:    "a link cannot lead out",
			entries: []entry{{tar.TypeSymlink, "data/out", "../beside"}, {tar.TypeReg, "data/out/new", "text"}},
			fails:   true,
		},
		{
			name:    "a file is not written twice",
			entries: []entry{{tar.TypeReg, "data/file", "first"}, {tar.TypeReg, "data/file", "second"}},
			fails:   true,
		},
		{
			name: "a truncated archive", entries: []entry{{tar.TypeReg, "data/file", zeros}}, cut: 4608,
			fails: true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			no(t, errors.Join(os.Mkdir(dir+"/volume", 0o700), os.Mkdir(dir+"/beside", 0o700)))
			no(t, os.WriteFile(dir+"/volume/old", []byte("old"), 0o600))
			no(t, os.WriteFile(dir+"/beside/file", []byte("precious"), 0o600))
			no(t, os.Symlink("../beside", dir+"/volume/link"))
			archive := archiveOf(t, c.entries...)
			if c.cut > 0 {
				archive = archive[:c.cut]
			}
			err := extract(dir+"/volume", tar.NewReader(bytes.NewReader(archive)))
			if (err != nil) != c.fails {
				t.Errorf("got error %v, want a failure: %v", err, c.fails)
			}
			if diff := cmp.Diff(c.want, contents(t, dir+"/volume")); diff != "" && !c.fails {
				t.Errorf("the volume (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(map[string]string{"file": "precious"}, contents(t, dir+"/beside")); diff != "" {
				t.Errorf("the directory beside the volume (-want +got):\n%s", diff)
			}
		})
	}
}
