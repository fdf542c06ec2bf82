package images

import (
	"bytes"
	"compress/gzip"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func TestImport(t *testing.T) {
	img := must(testimage.Build(two()))(t)
	spec := two()
	spec.Env = []string{"B=c"}
	spec.Plain = true
	other := must(testimage.Build(spec))(t)
	names := map[string]*testimage.Image{"example.test/a:1": img, "example.test/a:2": img, "b": other}
	for kind, write := range map[string]func(io.Writer, map[string]*testimage.Image) error{
		"OCI layout": testimage.WriteOCI, "docker archive": testimage.WriteDocker,
		"OCI layout, gzipped": func(w io.Writer, m map[string]*testimage.Image) error {
			z := gzip.NewWriter(w)
			defer z.Close()
			return testimage.WriteOCI(z, m)
		},
	} {
		b := newBench(t)
		var file bytes.Buffer
		if err := write(&file, names); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Import(t.Context(), &file); err != nil {
			t.Fatalf("%s: %v", kind, err)
		}
		for name, want := range map[string]*testimage.Image{"example.test/a:1": img, "example.test/a:2": img,
			"docker.io/library/b:latest": other, "b": other} {
			got, ok := b.Lookup(name)
			if id := must(want.ID())(t); !ok || got.ID != id {
				t.Errorf("%s: %s is %v %s, want %s", kind, name, ok, got.ID, id)
			}
		}
		if n := len(b.List()); n != 2 {
			t.Errorf("%s: %d images", kind, n)
		}
	}
}

func TestExportImportRoundTrip(t *testing.T) {
	b := newBench(t)
	pushed := b.push(t, "app:1", two())
	name := b.host + "/app:1"
	img := must(b.Pull(t.Context(), name))(t)
	var file bytes.Buffer
	if err := b.Export(t.Context(), &file, name); err != nil {
		t.Fatal(err)
	}
	c := newBench(t)
	got := must(c.Import(t.Context(), bytes.NewReader(file.Bytes())))(t)
	if len(got) != 1 || got[0].ID != img.ID || !slices.Equal(got[0].RepoTags, []string{name}) ||
		got[0].PinnedName(b.host+"/app") != b.host+"/app@"+must(pushed.Digest())(t) {
		t.Errorf("imported as %+v", got)
	}
	var second bytes.Buffer
	if err := c.Export(t.Context(), &second, name); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(file.Bytes(), second.Bytes()) {
		t.Error("a second export differs")
	}
	if err := b.Export(t.Context(), io.Discard, "nothing"); err == nil {
		t.Error("export of a missing image succeeded")
	}
	// Without index.json, the archive has the format that docker save wrote before it supported OCI.
	docker := bytes.ReplaceAll(file.Bytes(), []byte("index.json"), []byte("indexxjson"))
	docker = fixChecksums(docker)
	d := newBench(t)
	if got, err := d.Import(t.Context(), bytes.NewReader(docker)); err != nil || got[0].ID != img.ID {
		t.Errorf("docker's part: %v", err)
	}
}

// fixChecksums repairs the tar headers after a name was changed.
func fixChecksums(b []byte) []byte {
	i := bytes.Index(b, []byte("indexxjson\x00"))
	sum := 0
	for j, c := range b[i : i+512] {
		if j >= 148 && j < 156 {
			c = ' '
		}
		sum += int(c)
	}
	copy(b[i+148:], []byte{byte('0' + sum>>15&7), byte('0' + sum>>12&7), byte('0' + sum>>9&7), byte('0' + sum>>6&7), byte('0' + sum>>3&7),
		byte('0' + sum&7), 0, ' '})
	return b
}

func TestImportRefusesDamage(t *testing.T) {
	img := must(testimage.Build(two()))(t)
	var file bytes.Buffer
	if err := testimage.WriteOCI(&file, map[string]*testimage.Image{"a:1": img}); err != nil {
		t.Fatal(err)
	}
	layer := strings.TrimPrefix(must(img.LayerDigests())(t)[0], "sha256:")
	body := file.Bytes()
	at := bytes.Index(body, []byte(layer)) // the tar header; the blob follows
	damaged := slices.Clone(body)
	damaged[at/512*512+512+30] ^= 1
	b := newBench(t)
	if _, err := b.Import(t.Context(), bytes.NewReader(damaged)); err == nil {
		t.Error("a damaged layer was imported")
	}
	renamed := bytes.Replace(body, []byte(`"config":{"mediaType":"a`), []byte(`"config":{"mediaType":"b`), 1)
	for what, bytes := range map[string]io.Reader{
		"changed manifest": bytes.NewReader(renamed),
		"cut":              bytes.NewReader(body[:len(body)/2]), "empty": bytes.NewReader(nil),
		"text": strings.NewReader(strings.Repeat("no tar ", 1000)),
	} {
		if _, err := b.Import(t.Context(), bytes); err == nil {
			t.Errorf("%s archive was imported", what)
		}
	}
	if bytes.Equal(renamed, body) {
		t.Error("the manifest was not found")
	}
	if n := len(b.List()); n != 0 {
		t.Errorf("%d images after damage", n)
	}
	if l := b.leftovers(t); len(l) > 0 {
		t.Errorf("left in tmp: %v", l)
	}
}

func TestRemove(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	b.push(t, "app:2", two())
	spec := two()
	spec.Layers = spec.Layers[:1]
	b.push(t, "base:1", spec)
	for _, n := range []string{"/app:1", "/app:2", "/base:1"} {
		must(b.Pull(t.Context(), b.host+n))(t)
	}
	if err := b.Remove(t.Context(), b.host+"/app:1"); err != nil {
		t.Fatal(err)
	}
	img, ok := b.Lookup(b.host + "/app:2")
	if !ok || len(img.RepoTags) != 1 {
		t.Fatalf("the other tag: %+v", img)
	}
	if err := b.Remove(t.Context(), b.host+"/app:2"); err != nil {
		t.Fatal(err)
	}
	if _, ok := b.Lookup(img.ID); ok {
		t.Error("the image still exists without tags")
	}
	if n := len(must(os.ReadDir(b.disk.path("layers")))(t)); n != 1 {
		t.Errorf("%d layers left, want the base's", n)
	}
	base, _ := b.Lookup(b.host + "/base:1")
	if _, err := os.Stat(filepath.Join(base.Layers[0], "etc/passwd")); err != nil {
		t.Error(err)
	}
	if err := b.Remove(t.Context(), base.ID); err != nil {
		t.Fatal(err)
	}
	for _, d := range []string{"layers", "blobs", "tmp"} {
		if e := must(os.ReadDir(b.disk.path(d)))(t); len(e) > 0 {
			t.Errorf("%s still holds %d entries", d, len(e))
		}
	}
	if err := b.Remove(t.Context(), "nothing"); err == nil {
		t.Error("removal of a missing image succeeded")
	}
	b.reopen(t)
	if n := len(b.List()); n != 0 {
		t.Errorf("%d images after reopening", n)
	}
}

// TestCollectSparesPullsUnderWay checks that garbage collection keeps the blobs and layers of an
// unfinished pull.
func TestCollectSparesPullsUnderWay(t *testing.T) {
	b := newBench(t)
	img := must(testimage.Build(two()))(t)
	layers := must(img.LayerDigests())(t)
	release := b.catalog.hold(layers...)
	if err := os.WriteFile(b.disk.blobPath(layers[0]), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	must(b.Collect(t.Context(), Collection{}))(t)
	if _, err := os.Stat(b.disk.blobPath(layers[0])); err != nil {
		t.Errorf("collected under way: %v", err)
	}
	release()
	must(b.Collect(t.Context(), Collection{}))(t)
	if _, err := os.Stat(b.disk.blobPath(layers[0])); err == nil {
		t.Error("an unreferenced blob was never removed")
	}
}

// TestImported checks that an image from an archive counts as imported under the archive's names,
// until a name is removed.
func TestImported(t *testing.T) {
	b := newBench(t)
	imported := func(ref string, want bool) {
		t.Helper()
		if _, ok := b.Imported(ref); ok != want {
			t.Errorf("%s is imported: %v, want %v", ref, ok, want)
		}
	}
	arrived := func() {
		t.Helper()
		select {
		case <-b.Added():
		default:
			t.Error("Added did not signal the new image")
		}
	}
	app := b.push(t, "app:1", two())
	must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	arrived()
	imported(b.host+"/app:1", false)
	var file bytes.Buffer
	if err := testimage.WriteDocker(&file, map[string]*testimage.Image{b.host + "/app:1": app, "example.test/a:1": app}); err != nil {
		t.Fatal(err)
	}
	must(b.Import(t.Context(), &file))(t)
	arrived()
	imported(b.host+"/app:1", true)
	imported("example.test/a:1", true)
	b.reopen(t)
	imported("example.test/a:1", true)
	imported("example.test/a:2", false)
	if err := b.Remove(t.Context(), "example.test/a:1"); err != nil {
		t.Fatal(err)
	}
	imported("example.test/a:1", false)
}

func TestPullTakesNoImportedName(t *testing.T) {
	b := newBench(t)
	name := b.host + "/app:1"
	own := must(b.Import(t.Context(), archiveOf(t, name, must(testimage.Build(two()))(t))))(t)[0]
	spec := two()
	spec.Env = []string{"FROM=registry"}
	b.push(t, "app:1", spec)
	other, _ := b.neighbor(t)
	other.SetImports(b.listed())
	for node, s := range map[string]*Store{"with the import": b.Store, "that awaits the import": other.Store} {
		if got := must(s.Pull(t.Context(), name))(t); got.ID != own.ID {
			t.Errorf("a pull on the node %s returns %s, want the imported image %s", node, got.ID, own.ID)
		}
	}

	// A pull that began before the import ends after it.
	all := maps.Clone(b.catalog.snapshot())
	all.enter(&record{ID: "pulled"}, naming{tags: []string{name}})
	if got := all.find(name).ID; got != own.ID {
		t.Errorf("after a late pull, the name leads to %q, want the imported image %s", got, own.ID)
	}

	must(0, b.Remove(t.Context(), name))(t)
	if got := must(b.Pull(t.Context(), name))(t); got.ID == own.ID {
		t.Error("without the import, a pull returns the imported image, want the registry's")
	}
}
