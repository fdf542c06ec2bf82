package images

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/pkg/archive"

	"github.com/wherry-project/wherry/internal/testkit"
)

// tarOf returns a tar in which each regular file contains its position, Size times.
func tarOf(t *testing.T, entries ...tar.Header) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for i, h := range entries {
		must(0, w.WriteHeader(&h))(t)
		must(w.Write(bytes.Repeat([]byte{byte('a' + i)}, int(h.Size))))(t)
	}
	must(0, w.Close())(t)
	return out.Bytes()
}

// unpackTar unpacks a layer into a new store, and reports whether the recorder has kept its notes.
func unpackTar(t *testing.T, content []byte) (s *disk, l layer, regular bool) {
	s = &disk{cfg: &Config{Dir: t.TempDir()}}
	l = layer{Chain: digestOf(content), Diff: digestOf(content)}
	root := filepath.Join(s.layerDir(l.Chain), "fs")
	put(t, s.path("packed"), string(content))
	must(0, os.MkdirAll(s.layerDir(l.Chain), 0o700))(t)
	if _, _, err := unpackFile(t.Context(), s.path("packed"), root, l.Diff); err != nil {
		t.Fatal(err)
	}
	regular = exists(root + notesSuffix)
	must(0, completeRecipe(t.Context(), s.path("packed"), s.layerDir(l.Chain)))(t)
	must(0, s.writeTar(t.Context(), io.Discard, l))(t) // compares the digest
	return s, l, regular
}

func TestRecorderAgreesWithApplyAndSplitter(t *testing.T) {
	testkit.NeedsRoot(t)
	then := time.Unix(1e9, 5000)
	content := tarOf(t,
		tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o755},
		tar.Header{Name: "d/", Typeflag: tar.TypeDir, Mode: 0o2775, Gid: 3, ModTime: then},
		tar.Header{Name: "d/setuid", Size: 3*compareChunk + 1, Mode: 0o6751, Uid: 5, Gid: 6, ModTime: then, Format: tar.FormatPAX},
		tar.Header{Name: "d/empty", Mode: 0o444, ModTime: then, AccessTime: then.Add(time.Hour), Format: tar.FormatPAX},
		tar.Header{Name: "../up", Size: 512},
		tar.Header{Name: "d/attribute", Size: 9, PAXRecords: map[string]string{"SCHILY.xattr.user.k": "v"}},
		tar.Header{Name: "d/ancient", Size: 1, ModTime: time.Unix(-5, 0)},
		tar.Header{Name: "bare/caf\xe9/" + strings.Repeat("x", 200), Size: 700},
		tar.Header{Name: "bare/", Typeflag: tar.TypeDir, Mode: 0o700},
		tar.Header{Name: "bare/caf\xe9/", Typeflag: tar.TypeDir, Mode: 0o700},
		tar.Header{Name: "hard", Typeflag: tar.TypeLink, Linkname: "up", Mode: 0o640, Uid: 7},
		tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "/d"},
		tar.Header{Name: ".wh.gone"}, tar.Header{Name: "d/.wh..wh..opq"},
	)
	want := filepath.Join(t.TempDir(), "fs")
	must(0, os.Mkdir(want, 0o755))(t)
	u := newUnpacker(want)
	must(archive.Apply(t.Context(), want, bytes.NewReader(content), archive.WithConvertWhiteout(u.whiteout)))(t)
	s, l, regular := unpackTar(t, content)
	dir := s.layerDir(l.Chain)
	files := func(root string) (out []string) {
		for line := range strings.Lines(outline(t, root)) {
			line = strings.TrimPrefix(line, root)
			if line[0] == '/' && !strings.HasPrefix(line, "/gone") {
				out = append(out, line)
			}
		}
		return append(out, fmt.Sprint(must(fs.Stat(os.DirFS(root), "d/empty"))(t).Sys().(*syscall.Stat_t).Atim))
	}
	if got, want := files(filepath.Join(dir, "fs")), files(want); !regular || !reflect.DeepEqual(got, want) {
		t.Errorf("regular: %v; files\n%s\nwant\n%s", regular, got, want)
	}
	pieces := func() (out []piece) {
		must(0, eachPiece(t.Context(), dir, func(_ *os.Root, p piece) error {
			if len(p.Raw) > 0 {
				out = append(out, p)
			}
			return nil
		}))(t)
		return out
	}
	noted := pieces()
	must(0, writeRecipe(t.Context(), s.path("packed"), dir))(t)
	if split := pieces(); !reflect.DeepEqual(noted, split) {
		t.Errorf("noted\n%v\nsplit\n%v", noted, split)
	}
}

func TestIrregularTars(t *testing.T) {
	testkit.NeedsRoot(t)
	file := func(name string) tar.Header { return tar.Header{Name: name, Size: 5} }
	dir := tar.Header{Name: "d", Typeflag: tar.TypeDir}
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to}
	}
	// tar.Writer omits the records of sparse files, so they are renamed afterwards.
	sparse := tar.Header{Name: "s", Size: 5, PAXRecords: map[string]string{
		"XYZ.sparse.map": "10,5", "XYZ.sparse.numblocks": "1", "XYZ.sparse.size": "15",
	}}
	for name, content := range map[string][]byte{
		"a name twice":              tarOf(t, file("a"), file("a")),
		"a directory is replaced":   tarOf(t, dir, file("d/a"), file("d"), dir, file("d/b")),
		"a directory replaces":      tarOf(t, file("d"), dir),
		"a name below a link":       tarOf(t, dir, link("l", "/d"), file("l/a")),
		"content for the root":      tarOf(t, file(".")),
		"a sparse file":             bytes.ReplaceAll(tarOf(t, sparse, file("a")), []byte("XYZ"), []byte("GNU")),
		"much data after the end":   append(tarOf(t, file("a")), make([]byte, 2*compareChunk)...),
		"much data in the whiteout": tarOf(t, tar.Header{Name: ".wh.a", Size: 2 * compareChunk}),
	} {
		t.Run(name, func(t *testing.T) {
			if _, _, regular := unpackTar(t, content); regular {
				t.Error("the tar counts as regular")
			}
		})
	}
}

func TestLongHeadersBecomeShortPieces(t *testing.T) {
	long := tar.Header{Name: "a", Size: 5, PAXRecords: map[string]string{"comment": strings.Repeat("x", 5*compareChunk)}}
	for _, content := range [][]byte{tarOf(t, long), tarOf(t, long, long)} { // the recorder and the splitter
		s, l, _ := unpackTar(t, content)
		must(0, eachPiece(t.Context(), s.layerDir(l.Chain), func(_ *os.Root, p piece) error {
			if len(p.Raw) > compareChunk {
				t.Errorf("a piece has %d bytes", len(p.Raw))
			}
			return nil
		}))(t)
	}
}
