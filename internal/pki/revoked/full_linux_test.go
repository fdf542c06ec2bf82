package revoked

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestFullDisk(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4096"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	if err := os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 1<<20), 0o600); !writable.Full(err) {
		t.Fatalf("the disk is not full: %v", err)
	}
	file := Beside(filepath.Join(dir, "controld.yaml"))
	if err := file.Write([]string{"a"}); err != nil {
		t.Error(err)
	}
	if has, err := file.Has("a"); !has || err != nil {
		t.Errorf("the key is revoked: %v, %v; want true", has, err)
	}
}
