package filecopy

import (
	"os"
	"syscall"
	"testing"
)

func TestSwappedFileIsNotRead(t *testing.T) {
	link := func() error { return os.Symlink("../old", "src/file") }
	pipe := func() error { return syscall.Mkfifo("src/file", 0o600) }
	for _, c := range []struct {
		name, top string
		plant     func() error
	}{
		{"a link in a directory", "src", link},
		{"a pipe in a directory", "src", pipe},
		{"a link as the top", "src/file", link},
		{"a pipe as the top", "src/file", pipe},
	} {
		t.Run(c.name, func(t *testing.T) {
			enterTree(t)
			refused := false
			must(t, Walk(c.top, func(e Entry) error {
				if !e.Info.Mode().IsRegular() {
					return nil
				}
				must(t, os.Remove("src/file"), c.plant())
				f, _, err := e.Open()
				refused = err != nil
				if !refused {
					must(t, f.Close())
				}
				return nil
			}))
			if !refused {
				t.Error("the replacement was not refused")
			}
		})
	}
}
