package project

import (
	"bytes"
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

func TestNameOfUnchangedProjectNeedsNoParsing(t *testing.T) {
	o, first := enterValidated(t)
	parsing := testing.AllocsPerRun(1, func() { load(t, o) })
	o.NameOnly = true
	if got := testing.AllocsPerRun(1, func() { load(t, o) }); got > parsing/3 {
		t.Errorf("the name takes %v allocations, and the project %v; want less than a third", got, parsing)
	}
	if got := load(t, o); got.Name != first.Name || !slices.Equal(got.Warnings, first.Warnings) {
		t.Errorf("got %q with the warnings %q, want %q with %q", got.Name, got.Warnings, first.Name, first.Warnings)
	}
}

// A stale name would make `stop` and `rm` act on another project.
func TestCachedNameFollowsItsSources(t *testing.T) {
	const services = "services: {web: {image: web, profiles: [rare]}}"
	enter(t, map[string]string{"compose.yaml": "name: ${STAGE:-first}\n" + services})
	cache := t.TempDir()
	for _, c := range []struct{ want, file, text, variable, flag string }{
		{want: "first"},
		{want: "variable", variable: "STAGE=variable"},
		{want: "dotenv", file: ".env", text: "STAGE=dotenv"},
		{want: "edited", file: "compose.yaml", text: "name: edited\n" + services},
		{want: "override", file: "compose.override.yaml", text: "name: override"},
		{want: "environment", variable: "COMPOSE_PROJECT_NAME=environment"},
		{want: "flag", flag: "flag"},
	} {
		if c.file != "" {
			if err := os.WriteFile(c.file, []byte(c.text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		o := Options{CacheDir: cache, NameOnly: true, Environ: []string{c.variable}, Name: c.flag, Services: []string{"web"}}
		for attempt := range 2 {
			if got := load(t, o).Name; got != c.want {
				t.Errorf("load %d: the name is %q, want %q", attempt+1, got, c.want)
			}
		}
		o.Services = []string{"wbe"}
		if _, err := Load(t.Context(), o); err == nil {
			t.Errorf("%s: a misspelt service is accepted", c.want)
		}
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

func TestRemovalOfAnEmptyFileIsNoticed(t *testing.T) {
	enter(t, map[string]string{
		"compose.yaml": "include: [{path: db.yaml, env_file: db.env}]",
		"db.yaml":      "services: {db: {image: db}}",
		"db.env":       "",
	})
	o := Options{CacheDir: t.TempDir(), NameOnly: true}
	load(t, o)
	if err := os.Remove("db.env"); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(t.Context(), o); err == nil {
		t.Error("the project loads without db.env")
	}
}

func TestDamagedEntryNamesNoOtherProject(t *testing.T) {
	o, first := enterValidated(t)
	files, err := filepath.Glob(filepath.Join(o.CacheDir, "*"))
	if len(files) != 1 {
		t.Fatalf("the cache has %q, %v; want one entry", files, err)
	}
	text, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(files[0], bytes.Replace(text, []byte(`"Name":"`), []byte(`"Name":"other`), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	o.NameOnly = true
	if got := load(t, o).Name; got != first.Name {
		t.Errorf("the name is %q, want %q", got, first.Name)
	}
}
