package images

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// withBuiltin adds a built-in image to the store, with a name at the bench's registry. Its files do not exist yet.
func (b *bench) withBuiltin(t *testing.T) (name, program, bundle string) {
	dir := t.TempDir()
	name = b.host + "/own:node"
	program = filepath.Join(dir, "program")
	bundle = filepath.Join(dir, "bundle")
	b.cfg.Builtin = map[string]Builtin{
		name: {Program: program, Entrypoint: "/own", User: "7", CABundles: []string{filepath.Join(dir, "other"), bundle}},
	}
	return name, program, bundle
}

func put(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestBuiltinFollowsItsFiles(t *testing.T) {
	b := newBench(t)
	name, program, bundle := b.withBuiltin(t)
	if _, err := b.Pull(t.Context(), name); err == nil || !strings.Contains(err.Error(), program+", which is missing") {
		t.Fatalf("without the program: %v", err)
	}
	var versions []Image
	for _, step := range []struct{ path, content, inImage string }{
		{program, "one", "own"}, {bundle, "CAs", caBundle}, {bundle, "more CAs", caBundle}, {program, "second", "own"},
	} {
		put(t, step.path, step.content)
		if _, ok := b.Lookup(name); ok {
			t.Fatalf("the old image is found after %s has changed", step.path)
		}
		img := must(b.Pull(t.Context(), name))(t)
		file := filepath.Join(img.Layers[0], step.inImage)
		if got := must(os.ReadFile(file))(t); string(got) != step.content || must(os.Stat(file))(t).Mode()&0o004 == 0 {
			t.Errorf("%s has %q, want %q, readable for all", step.inImage, got, step.content)
		}
		if found, _ := b.Lookup(name); found.ID != img.ID || img.Config.User != "7" || img.Config.Entrypoint[0] != "/own" {
			t.Errorf("made %+v, found %+v", img, found)
		}
		versions = append(versions, img)
	}

	b.push(t, "other:1", two())
	must(b.Pull(t.Context(), b.host+"/other:1"))(t)
	remove := func(minAge time.Duration, want int) {
		t.Helper()
		if err := b.RemoveOldBuiltins(t.Context(), minAge, func(i Image) bool { return i.ID == versions[1].ID }); err != nil {
			t.Fatal(err)
		}
		if got := b.List(); len(got) != want {
			t.Errorf("%d images are left, want %d", len(got), want)
		}
	}
	remove(time.Hour, 5)
	remove(0, 3)
	for i, img := range versions {
		if _, err := os.Stat(img.Layers[0]); (err == nil) != (i == 1 || i == 3) {
			t.Errorf("files of version %d: %v", i, err)
		}
	}

	builtin := b.cfg.Builtin
	b.reopen(t)
	b.cfg.Builtin = builtin
	if found, _ := b.Lookup(name); found.ID != versions[3].ID {
		t.Errorf("after a restart, found %q, want %s", found.ID, versions[3].ID)
	}
}

func TestBuiltinCannotBeReplaced(t *testing.T) {
	b := newBench(t)
	b.push(t, "own:node", testimage.Spec{Layers: two().Layers})
	foreign := must(b.Pull(t.Context(), b.host+"/own:node"))(t) // by a version that does not know the name
	var archive bytes.Buffer
	if err := b.Export(t.Context(), &archive, b.host+"/own:node"); err != nil {
		t.Fatal(err)
	}
	name, program, _ := b.withBuiltin(t)
	put(t, program, "one")
	if _, ok := b.Lookup(name); ok {
		t.Error("a pulled image counts as the built-in image")
	}
	own := must(b.Pull(t.Context(), name))(t)
	if _, err := b.Import(t.Context(), &archive); err == nil || !strings.Contains(err.Error(), "reserved") {
		t.Errorf("import: %v", err)
	}
	if found, _ := b.Lookup(name); found.ID != own.ID || own.ID == foreign.ID {
		t.Errorf("found %q; made %s, and the registry has %s", found.ID, own.ID, foreign.ID)
	}
}
