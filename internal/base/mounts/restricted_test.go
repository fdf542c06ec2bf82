package mounts_test

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestOpenRestricted(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	if err := os.Symlink("/etc", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	tree, err := mounts.OpenRestricted(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer tree.Close()
	root := mounts.PathOf(tree)
	if _, err := os.Stat(root + "/link/passwd"); !errors.Is(err, unix.ELOOP) {
		t.Errorf("follow a link: got %v, want ELOOP", err)
	}
	if to, err := os.Readlink(root + "/link"); to != "/etc" {
		t.Errorf("read a link: got %q, %v; want /etc", to, err)
	}
	if _, err := os.Stat(dir + "/link/passwd"); err != nil {
		t.Errorf("follow the link in the original mount: %v", err)
	}
	const want = unix.ST_NODEV | unix.ST_NOSUID | unix.ST_NOEXEC
	var st unix.Statfs_t
	if err := unix.Statfs(root, &st); err != nil || st.Flags&want != want {
		t.Errorf("flags: got %#x, %v; want %#x among them", st.Flags, err, want)
	}
}
