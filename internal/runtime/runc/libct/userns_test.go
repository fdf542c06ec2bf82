//go:build cgo && seccomp

package libct

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// The link stands for one that appears after the path of an image's volume was resolved.
func TestDirectoryOfTheRootIsOpenedWithoutLinks(t *testing.T) {
	rootfs := t.TempDir()
	node := t.TempDir()
	if err := os.Symlink(node, filepath.Join(rootfs, "link")); err != nil {
		t.Fatal(err)
	}
	for dir, opens := range map[string]bool{"": true, "/a/b": true, "/link": false, "/link/c": false} {
		fd, err := userNS{}.openDir(rootfs, dir)
		if (err == nil) != opens {
			t.Errorf("%q gives the error %v", dir, err)
		}
		if err == nil {
			unix.Close(fd)
		}
	}
	if entries, err := os.ReadDir(node); err != nil || len(entries) > 0 {
		t.Errorf("the node's directory has %v, %v", entries, err)
	}
}
