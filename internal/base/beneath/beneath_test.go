package beneath

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func FuzzPaths(f *testing.F) {
	for _, name := range []string{"a", "", ".", "..", "../a", "a/../..", "/etc", "a/b", "a\x00", ".a", strings.Repeat("a", 256)} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		got := Join("/x/y", name)
		if dir, base := filepath.Split(got); dir != "/x/y/" || !isElement(base) || Check(name) == nil && base != name {
			t.Errorf("Join: %q leads to %q", name, got)
		}
		if got := Path("/x/y", name); !strings.HasPrefix(got+"/", "/x/y/") {
			t.Errorf("Path: %q leads to %q", name, got)
		}
	})
}

func TestMkdirAll(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	if err := os.Symlink(outside, filepath.Join(root, "link")); err != nil {
		t.Fatal(err)
	}
	for path, ok := range map[string]bool{root: true, root + "/a/b": true, root + "/link/a": false, outside + "/a": false} {
		err := MkdirAll(root, path, 0o700)
		if _, missing := os.Stat(path); (err == nil) != ok || (missing == nil) != ok {
			t.Errorf("%s: %v, stat: %v; want success: %v", path, err, missing, ok)
		}
	}
}
