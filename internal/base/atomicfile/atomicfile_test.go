package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestReplace(t *testing.T) {
	dir := t.TempDir()
	path, victim := filepath.Join(dir, "file"), filepath.Join(t.TempDir(), "victim")
	check := func(want string) {
		t.Helper()
		got, err := os.ReadFile(path)
		entries, _ := os.ReadDir(dir)
		if info, _ := os.Stat(path); err != nil || string(got) != want || info.Mode() != 0o666 || len(entries) != 1 {
			t.Fatalf("content %q, %v, directory %v; want only the file, with %q and mode 0666", got, err, entries, want)
		}
	}
	// A leftover temporary file is removed, not followed.
	if err := errors.Join(os.Symlink(victim, filepath.Join(dir, ".file.new")), Write(path, []byte("old"), 0o666)); err != nil {
		t.Fatal(err)
	}
	for _, o := range []Options{{}, {NoSync: true}, {TempDir: dir}} {
		check("old")
		err := o.Stream(path, 0o600, func(w io.Writer) error {
			_, err := io.WriteString(w, "half")
			return errors.Join(err, io.ErrUnexpectedEOF)
		})
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%+v: a failed write returned %v", o, err)
		}
		check("old")
		if err := o.Write(path, []byte("new"), 0o666); err != nil {
			t.Fatal(err)
		}
		check("new")
		if err := Write(path, []byte("old"), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Stat(victim); err == nil {
		t.Error("the write followed a link")
	}
}
