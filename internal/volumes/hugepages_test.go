package volumes

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestHugePages(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	paths, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{{Name: "h", Empty: &Empty{PageSize: 2 << 20}}}})
	if err != nil {
		t.Fatal(err)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(paths["h"], &st); err != nil || st.Type != unix.HUGETLBFS_MAGIC || st.Bsize != 2<<20 {
		t.Errorf("file system %+v, %v", st, err)
	}
}
