package deploy

import (
	"encoding/base64"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// hasLocalFiles checks all files below a directory. The directory of RestoreFiles is called NEW, and must be private.
func (w *fixture) hasLocalFiles(dir string, want map[string]string) {
	w.t.Helper()
	got := map[string]string{}
	w.must(walk(dir, func(path string, info fs.FileInfo) error {
		name := regexp.MustCompile(`^restored-\w+`).ReplaceAllString(strings.TrimPrefix(path, dir+"/"), "NEW")
		if strings.HasPrefix(name, "NEW") && info.Mode()&0o077 != 0 {
			w.t.Errorf("%s has the mode %v", name, info.Mode())
		}
		if info.IsDir() {
			return nil
		}
		data, err := os.ReadFile(path)
		got[name] = string(data)
		return err
	}))
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("files (-want +got):\n%s", diff)
	}
}

func (w *fixture) restoreFiles(o FilesOptions, want bool) {
	w.t.Helper()
	if got, err := w.project().RestoreFiles(w.t.Context(), o); err != nil || got != want {
		w.t.Fatalf("RestoreFiles(%+v) = %v, %v; want %v", o, got, err, want)
	}
}

func TestFilesReturnBesideThePresentFiles(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app, env_file: [env/db, {path: absent, required: false}]}}"
	w.write(".env", "A=1")
	w.write("env/db", "B=1")
	w.up(file, UpOptions{})
	w.restoreFiles(FilesOptions{Directory: w.dir}, false)

	w.write(".env", "A=12")
	w.up(file, UpOptions{NoRecreate: true})
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.restoreFiles(FilesOptions{Directory: w.dir, OnlyMissing: true}, false)
	w.must(os.RemoveAll(filepath.Join(w.dir, "env")))
	w.restoreFiles(FilesOptions{Directory: w.dir, DryRun: true}, true)
	w.hasLocalFiles(w.dir, map[string]string{"compose.yaml": file, ".env": "A=12"})
	w.restoreFiles(FilesOptions{Directory: w.dir}, true)
	w.hasLocalFiles(w.dir, map[string]string{"compose.yaml": file, ".env": "A=12", "NEW/.env": "A=1", "NEW/env/db": "B=1"})
}

func TestRestoredScriptReplacesNoPod(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app, configs: [start]}}\nconfigs: {start: {file: start.sh}}"
	script := filepath.Join(w.write("start.sh", "#!/bin/sh"), "start.sh")
	w.must(os.Chmod(script, 0o755))
	w.up(file, UpOptions{})
	w.must(os.Remove(script))
	w.restoreFiles(FilesOptions{Directory: w.dir}, true)
	restored, err := filepath.Glob(filepath.Join(w.dir, "restored-*/start.sh"))
	w.must(err)
	w.must(os.Rename(restored[0], script))
	if log := w.up(file, UpOptions{}); len(log) > 0 {
		t.Errorf("up with the restored script has written %q", log)
	}
}

func TestForeignAndLargeFilesAreNotSaved(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app}}\nconfigs: {a: {file: large}, b: {file: small}}"
	w.link(".env", filepath.Join(w.write(filepath.Join(t.TempDir(), "all"), "OTHERS=secret"), "all"))
	w.write("large", strings.Repeat("x", maxSavedBytes))
	w.write("small", "x")
	w.up(file, UpOptions{})
	w.printed("/.env is in no backup", "/large is in no backup")
	empty := t.TempDir()
	w.restoreFiles(FilesOptions{Directory: empty, OnlyMissing: true}, true)
	w.hasLocalFiles(empty, map[string]string{"NEW/compose.yaml": file, "NEW/small": "x"})
}

func TestForgedFilesWriteNothing(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"../compose.override.yaml", "b/../../.env", "/absolute", ".", "", `b\nError`, "a/below-a-file"} {
		w := newFixture(t)
		text := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, `{"a": {}, "%s": {}}`, name))
		w.put(fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: %s, namespace: shop}, data: {%s: %s}}",
			filesSecret, filesKey, text))
		if _, err := w.project().RestoreFiles(t.Context(), FilesOptions{Directory: w.dir}); err == nil {
			t.Errorf("the name %q was accepted", name)
		}
		w.hasLocalFiles(w.dir, map[string]string{})
	}
}
