package filecopy

import (
	"bytes"
	"io"
	"os"
	"strings"
	"testing"
)

// swappingArchive calls swap when it gets the header of an entry.
type swappingArchive struct {
	data  []byte
	entry string
	swap  func()
}

func (a *swappingArchive) Write(b []byte) (int, error) {
	if strings.HasPrefix(string(b), a.entry+"\x00") {
		a.swap()
	}
	a.data = append(a.data, b...)
	return len(b), nil
}

func TestSwappedDirectoryLeadsNowhere(t *testing.T) {
	for _, c := range []struct{ name, entry, dir, target string }{
		{"the top", "./", "src", "host"},
		{"before its files", "sub/", "src/sub", "../host/sub"},
		{"between its files", "sub/a", "src/sub", "../host/sub"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			must(t, os.MkdirAll("src/sub", 0o755), os.WriteFile("src/sub/a", nil, 0o644), os.WriteFile("src/sub/key", nil, 0o644),
				os.CopyFS("host", os.DirFS("src")), os.WriteFile("host/sub/key", []byte("secret"), 0o600))
			archive := &swappingArchive{entry: c.entry, swap: func() { must(t, os.Rename(c.dir, "moved"), os.Symlink(c.target, c.dir)) }}
			result := Source{Path: "src/."}.Pack(archive, io.Discard)
			if _, err := os.Stat("moved"); err != nil {
				t.Fatalf("the copy has ended before the swap, with the result %v", result)
			}
			if bytes.Contains(archive.data, []byte("secret")) {
				t.Errorf("the archive has the host's file, after the result %v", result)
			}
		})
	}
}
