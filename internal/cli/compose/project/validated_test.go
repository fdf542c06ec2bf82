package project

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// enterValidated loads a project of several files once, and returns its options.
func enterValidated(t *testing.T) (Options, *Project) {
	enter(t, map[string]string{
		"compose.yaml": `{version: "3", include: [sub/db.yaml],
			services: {web: {extends: {file: base.yaml, service: base}, cgroup: "${MODE:-host}"}}}`,
		"base.yaml":   "services: {base: {image: web}}",
		"sub/db.yaml": `services: {db: {image: db, cgroup: "${DB_MODE:-host}"}}`,
	})
	o := Options{CacheDir: t.TempDir()}
	return o, load(t, o)
}

func TestUnchangedProjectIsValidatedOnce(t *testing.T) {
	o, first := enterValidated(t)
	entry := func() os.FileInfo {
		files, err := filepath.Glob(filepath.Join(o.CacheDir, "*"))
		if len(files) != 1 {
			t.Fatalf("the cache has %q, %v; want one entry", files, err)
		}
		info, err := os.Stat(files[0])
		if err != nil {
			t.Fatal(err)
		}
		return info
	}
	before := entry()
	o.Environ = []string{"UNRELATED=1"}
	second := load(t, o)
	if !os.SameFile(before, entry()) {
		t.Error("the second load has validated the project again")
	}
	if diff := cmp.Diff(first.Services, second.Services); diff != "" {
		t.Errorf("the services differ (-first +second):\n%s", diff)
	}
	if len(first.Warnings) == 0 || !slices.Equal(first.Warnings, second.Warnings) {
		t.Errorf("the warnings are %q, and then %q; want both to name the key version", first.Warnings, second.Warnings)
	}
}

func TestEveryChangeIsValidated(t *testing.T) {
	for _, c := range []struct{ name, file, text, variable string }{
		{name: "the file", file: "compose.yaml", text: "services: {web: {image: web, cgroup: bad}}"},
		{name: "a new override", file: "compose.override.yaml", text: "services: {web: {cgroup: bad}}"},
		{name: "an extended file", file: "base.yaml", text: "services: {base: {image: web, prots: []}}"},
		{name: "an included file", file: "sub/db.yaml", text: "services: {db: {image: db, cgroup: bad}}"},
		{name: "a new .env", file: ".env", text: "MODE=bad"},
		{name: "a new .env beside an included file", file: "sub/.env", text: "DB_MODE=bad"},
		{name: "a variable", file: "unused", variable: "DB_MODE=bad"},
	} {
		t.Run(c.name, func(t *testing.T) {
			o, _ := enterValidated(t)
			o.Environ = []string{c.variable}
			if err := os.WriteFile(c.file, []byte(c.text), 0o644); err != nil {
				t.Fatal(err)
			}
			for attempt := range 2 {
				if _, err := Load(t.Context(), o); err == nil {
					t.Errorf("load %d accepts the invalid project", attempt+1)
				}
			}
		})
	}
}

func TestPipeIsAlwaysValidated(t *testing.T) {
	o := Options{CacheDir: t.TempDir(), Name: "piped"}
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	fmt.Fprint(to, "services: {web: {image: web}}")
	to.Close()
	o.Files = []string{fmt.Sprint("/dev/fd/", from.Fd())}
	load(t, o)
	if entries, err := os.ReadDir(o.CacheDir); len(entries) != 0 || err != nil {
		t.Errorf("the cache has %v, %v; want no entry", entries, err)
	}
}

func TestFileThatChangesDuringTheLoadIsNotCached(t *testing.T) {
	enter(t, map[string]string{"compose.yaml": "services: {web: {image: web}}"})
	if err := os.Chtimes("compose.yaml", time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	o := Options{CacheDir: t.TempDir()}
	load(t, o)
	if entries, err := os.ReadDir(o.CacheDir); len(entries) != 0 || err != nil {
		t.Errorf("the cache has %v, %v; want no entry", entries, err)
	}
}
