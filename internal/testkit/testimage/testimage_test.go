package testimage

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestProgramsAndArchives(t *testing.T) {
	tools := t.TempDir()
	t.Setenv("WHERRY_TOOLS", tools)
	if _, err := Hello(); err == nil {
		t.Error("got an image of a program that has not been built")
	}
	if err := os.WriteFile(filepath.Join(tools, "hello"), []byte("program"), 0o755); err != nil {
		t.Fatal(err)
	}
	hello, err := Hello()
	if err != nil {
		t.Fatal(err)
	}
	box, err := Busybox()
	if err != nil {
		t.Fatal(err)
	}
	images := map[string]*Image{"hello.test/hello:1": hello, "hello.test/busybox:1": box}
	for file, write := range map[string]func(io.Writer, map[string]*Image) error{"index.json": WriteOCI, "manifest.json": WriteDocker} {
		var b bytes.Buffer
		if err := write(&b, images); err != nil {
			t.Fatal(err)
		}
		var names []string
		for tr := tar.NewReader(&b); ; {
			h, err := tr.Next()
			if err != nil {
				break
			}
			names = append(names, h.Name)
		}
		if !slices.Contains(names, file) {
			t.Errorf("no %s in %v", file, names)
		}
	}
	if err := WriteFile(filepath.Join(t.TempDir(), "none/x.tar"), WriteOCI, images); err == nil {
		t.Error("written to a directory that does not exist")
	}
	r := NewRegistry()
	if err := r.Push("hello:1", hello); err != nil {
		t.Error(err)
	}
}
