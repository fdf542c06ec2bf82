package images

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestRecipeReproducesAnyTar includes bytes that are in no unpacked file.
func TestRecipeReproducesAnyTar(t *testing.T) {
	testkit.NeedsRoot(t)
	long := strings.Repeat("0123456789abcdef", 3*compareChunk/16)
	var file bytes.Buffer
	w := tar.NewWriter(&file)
	for _, e := range []struct {
		h    tar.Header
		body string
	}{
		{tar.Header{Name: "./", Typeflag: tar.TypeDir}, ""},
		{tar.Header{Name: "big"}, long + "end"},
		{tar.Header{Name: "twice"}, long[:compareChunk] + "first" + long[compareChunk+5:]},
		{tar.Header{Name: "twice"}, long},
		{tar.Header{Name: "pipe"}, "was a file"},
		{tar.Header{Name: "pipe", Typeflag: tar.TypeFifo}, ""},
		{tar.Header{Name: "empty"}, ""},
		{tar.Header{Name: "caf\xe9/" + long[:200]}, "Latin-1"},
		{tar.Header{Name: "hard", Typeflag: tar.TypeLink, Linkname: "big"}, ""},
		{tar.Header{Name: "root", Typeflag: tar.TypeSymlink, Linkname: "/"}, ""},
		{tar.Header{Name: "root/through"}, "a link"},
		{tar.Header{Name: ".wh.gone"}, "content of a whiteout"},
	} {
		e.h.Size = int64(len(e.body))
		e.h.Mode = 0o755
		must(0, w.WriteHeader(&e.h))(t)
		must(io.WriteString(w, e.body))(t)
	}
	must(0, w.Close())(t)
	file.WriteString("after the end")
	s := &disk{cfg: &Config{Dir: t.TempDir()}}
	l := layer{Chain: digestOf(file.Bytes()), Diff: digestOf(file.Bytes())}
	packed := s.path("packed")
	dir := s.layerDir(l.Chain)
	put(t, packed, file.String())
	must(0, os.MkdirAll(dir, 0o700))(t)
	if _, _, err := unpackFile(t.Context(), packed, filepath.Join(dir, "fs"), l.Diff); err != nil {
		t.Fatal(err)
	}
	must(0, completeRecipe(t.Context(), packed, dir))(t)
	var got bytes.Buffer
	must(0, s.writeTar(t.Context(), &got, l))(t)
	if !bytes.Equal(got.Bytes(), file.Bytes()) || must(s.tarSize(t.Context(), l))(t) != int64(file.Len()) {
		t.Error("the tar differs")
	}
	raw := 0
	must(0, eachPiece(t.Context(), dir, func(_ *os.Root, p piece) error { raw += len(p.Raw); return nil }))(t)
	if raw > compareChunk+20<<10 {
		t.Errorf("the recipe repeats %d bytes", raw)
	}
}

func (b *bench) packedLayers(t *testing.T, img *testimage.Image) (n int) {
	for _, l := range must(img.LayerDigests())(t) {
		if exists(b.disk.blobPath(l)) {
			n++
		}
	}
	return n
}

func TestDamagedLayerIsRepaired(t *testing.T) {
	b := newBench(t)
	pushed := b.push(t, "app:1", two())
	name := b.host + "/app:1"
	img := must(b.Pull(t.Context(), name))(t)
	if n := b.packedLayers(t, pushed); n > 0 {
		t.Errorf("%d layers are kept packed", n)
	}
	app := filepath.Join(img.Layers[0], "app")
	rot := func() {
		was := must(os.Stat(app))(t).ModTime()
		put(t, app, "pr0gram")
		must(0, os.Chtimes(app, was, was))(t)
	}
	pull := func() { must(b.Pull(t.Context(), name))(t) }
	load := func() { must(b.Import(t.Context(), archiveOf(t, name, pushed)))(t) }
	verify := func() {
		if !must(b.Verify(t.Context(), img.ID, nil))(t) {
			t.Error("the damage was not reported")
		}
	}
	failAndPull := func() {
		b.registryOff()
		if damaged, err := b.Verify(t.Context(), img.ID, nil); !damaged || err == nil {
			t.Errorf("without a source: %v, %v", damaged, err)
		}
		b.reg.SetFault(nil)
		pull()
	}
	for i, step := range []struct{ damage, repair func() }{
		{func() { os.Remove(app) }, pull},
		{func() { _ = os.Chmod(app, 0o600) }, pull},
		{func() { put(t, app, "pr0gram") }, pull},
		{func() { put(t, filepath.Join(img.Layers[0], "..", layerFile), "{"); rot() }, pull},
		{func() { put(t, filepath.Join(img.Layers[0], "..", recipeFile), "x") }, verify},
		{func() { put(t, b.disk.blobPath(img.ID), "x") }, verify},
		{rot, verify},
		{rot, failAndPull},
		{rot, load},
	} {
		step.damage()
		step.repair()
		if got, err := os.ReadFile(app); string(got) != "program" || must(b.Verify(t.Context(), img.ID, nil))(t) {
			t.Fatalf("step %d: the file has %q, %v", i, got, err)
		}
	}
	for _, step := range []struct {
		inUse func(Image) bool
		boot  string
		stay  bool
	}{{is(img.ID), "", true}, {nil, "", false}, {is(img.ID), "next", false}} {
		rot()
		load()
		b.cfg.BootID = step.boot
		b.collect(t, Collection{InUse: step.inUse})
		if replaced := must(filepath.Glob(b.disk.path("layers/*" + replacedSuffix + "*")))(t); len(replaced) > 0 != step.stay {
			t.Errorf("the image is in use: %v; replaced layers: %v", step.stay, replaced)
		}
	}
}

// TestImportReadsSharedLayersOnce finds out by a damaged file whether a layer is read.
func TestImportReadsSharedLayersOnce(t *testing.T) {
	b := newBench(t)
	pushed := b.push(t, "app:1", two())
	archive := archiveOf(t, "app:1", pushed)
	img := must(b.Import(t.Context(), archive))(t)[0]
	app := filepath.Join(img.Layers[0], "app")
	for _, step := range []struct {
		staged time.Time
		want   string
	}{{time.Now(), "damaged"}, {time.Now().Add(-stagedFor), "program"}} {
		put(t, app, "damaged")
		b.catalog.staged[img.ID] = step.staged
		must(b.Import(t.Context(), archiveOf(t, "app:2", pushed)))(t)
		if got := string(must(os.ReadFile(app))(t)); got != step.want {
			t.Errorf("the file has %q, want %q", got, step.want)
		}
	}
}

// A layer without its recipe cannot be exported or checked, so it counts as damaged.
func TestLayerWithoutRecipeIsRepaired(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	img := must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	must(0, os.Remove(filepath.Join(img.Layers[0], "..", recipeFile)))(t)
	if damaged, err := b.Verify(t.Context(), img.ID, nil); !damaged || err != nil {
		t.Fatalf("Verify = %v, %v; want true, nil", damaged, err)
	}
	if err := b.Export(t.Context(), io.Discard, img.ID); err != nil {
		t.Errorf("Export after the repair: %v", err)
	}
}

// TestEndlessHeadersAreRefused uses long names, of which any number may precede an entry, and which compress to almost nothing.
func TestEndlessHeadersAreRefused(t *testing.T) {
	var headers bytes.Buffer
	must(0, tar.NewWriter(&headers).WriteHeader(&tar.Header{Name: strings.Repeat("x", 512<<10), Format: tar.FormatGNU}))(t)
	name := headers.Bytes()[:headers.Len()-512]
	entry := headers.Bytes()[headers.Len()-512:]
	root := must(os.OpenRoot(t.TempDir()))(t)
	defer root.Close()
	s := splitter{root: root, out: pieceEncoder{json.NewEncoder(io.Discard)}}
	if err := s.split(bytes.NewReader(append(bytes.Repeat(name, 20), entry...))); err == nil {
		t.Error("10 MiB of headers were held in memory")
	}
}

func TestNamesOfALayerAreLimited(t *testing.T) {
	u := newUnpacker("/layer")
	long := strings.Repeat("x", 4000)
	if err := u.filter(&tar.Header{Name: long + "/" + long}); err == nil {
		t.Error("a name that no path can have was accepted")
	}
	for range maxNames / len(long) {
		must(u.whiteout(nil, "/layer/.wh."+long))(t)
	}
	if err := u.filter(&tar.Header{Name: "next"}); err == nil {
		t.Error("the whiteouts may take any amount of memory")
	}
}
