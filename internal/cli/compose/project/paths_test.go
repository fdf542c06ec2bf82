package project

import (
	"errors"
	"os"
	"testing"
)

// The links stand for paths that a container has replaced after describe has resolved them.
func TestSwappedPathIsNotRead(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(os.Mkdir("host", 0o755), os.WriteFile("host/key", []byte("secret"), 0o600),
		os.Symlink("host", "dir"), os.Symlink("host/key", "file"))
	if err != nil {
		t.Fatal(err)
	}
	if files, small := readDirectory("dir"); small {
		t.Errorf("read %v through a link to a directory", files)
	}
	if file, ok := readFile("file", "file", maxBytes); ok {
		t.Errorf("read %q through a link to a file", file.Data)
	}
}

func TestSwappedParentIsNotRead(t *testing.T) {
	enter(t, map[string]string{"host/sub/key": "secret"})
	if err := os.Symlink("host", "parent"); err != nil {
		t.Fatal(err)
	}
	if files, small := readDirectory("parent/sub"); small {
		t.Errorf("read %v through a linked parent", files)
	}
	if file, ok := readFile("parent/sub/key", "key", maxBytes); ok {
		t.Errorf("read %q through a linked parent", file.Data)
	}
}
