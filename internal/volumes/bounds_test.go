package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestBound(t *testing.T) {
	bound := t.TempDir()
	outside := t.TempDir()
	for name, target := range map[string]string{"in": ".", "out": outside, "dangling": "disk/data"} {
		if err := os.Symlink(target, filepath.Join(bound, name)); err != nil {
			t.Fatal(err)
		}
	}
	apply := func(path string) error {
		host := &Host{Path: path, Bound: bound}
		_, err := open(t).Apply(t.Context(), Config{User: User{PodID: "p"}, Volumes: []Volume{{Name: "h", Host: host}}})
		return err
	}

	inner := filepath.Join(bound, "in", "a", "b")
	if err := apply(inner); err != nil {
		t.Fatal(err)
	}
	f, err := OpenWithin(inner, bound)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if want := filepath.Join(bound, "a", "b"); f.Name() != want {
		t.Errorf("the path leads to %s, want %s", f.Name(), want)
	}

	outer := filepath.Join(bound, "out", "a")
	if err := apply(outer); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenWithin(outer, bound); !errors.Is(err, ErrOutOfBounds) {
		t.Errorf("a link out of the bound gives %v", err)
	}
	if err := mkdirWithoutLinks(outer); err == nil { // as if the link had appeared after the check
		t.Error("a directory was created through a link")
	}
	if entries, err := os.ReadDir(outside); err != nil || len(entries) > 0 {
		t.Errorf("the directory outside the bound has %v, %v", entries, err)
	}

	if err := apply(filepath.Join(bound, "dangling", "a")); err == nil {
		t.Error("the missing target of a link was created")
	}
}
