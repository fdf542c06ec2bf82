package volumes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
)

// deepPoint returns the nth path of 32 elements. A pod has room for 32 of these paths.
func deepPoint(n int) string { return fmt.Sprint(n, strings.Repeat("/a", 31)) }

func TestMountPointsOfAPodAreLimited(t *testing.T) {
	s := open(t)
	for i := range 34 {
		s = must(Open(s.opts))(t) // noded restarts
		name := fmt.Sprint("v", i%4)
		vol := apply(t, s, Volume{Name: name, Files: files("key", fmt.Sprint(i))})[name]
		if err := s.Mountpoint(t.Context(), "pod-1", vol, deepPoint(i), "", ""); (err == nil) != (i < 32) {
			t.Fatalf("mount point %d: %v; want room for exactly 32", i, err)
		}
		noError(t, s.Mountpoint(t.Context(), "pod-1", vol, deepPoint(i%4), "", "")) // it exists already
	}
	other := must(s.Apply(t.Context(), Config{User: User{PodID: "pod-2"}, Volumes: []Volume{{Name: "v", Files: files()}}}))(t)
	noError(t, s.Mountpoint(t.Context(), "pod-2", other["v"], deepPoint(0), "", ""))
}

func TestMountPointsInSubPathsCountWhileTheyExist(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	t.Cleanup(func() { noError(t, s.Remove(t.Context(), "pod-1")) })
	for _, version := range []string{"1", "2"} {
		f := &Files{}
		for i := range 33 {
			f.Add(fmt.Sprint(i, "/key"), []byte(version), 0o644)
		}
		vol := apply(t, s, Volume{Name: "v", Files: f})["v"]
		for i := range 33 { // a subPathExpr can select another directory at each start
			dir := must(s.SubPath(t.Context(), "pod-1", "c-0", vol, fmt.Sprint(i)))(t)
			if err := s.Mountpoint(t.Context(), "pod-1", dir, deepPoint(0), "", ""); (err == nil) != (i < 32) {
				t.Fatalf("version %s, mount point %d: %v; want room for exactly 32", version, i, err)
			}
		}
		must(s.SubPath(t.Context(), "pod-1", "c-0", vol, "missing"))(t) // releases the set of files
	}
}
