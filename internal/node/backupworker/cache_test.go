package backupworker

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/volumes/inplace"
)

func TestRemoveCache(t *testing.T) {
	for _, c := range []struct {
		name string
		// remove is the directory to remove, below the disk.
		remove string
		want   []string
	}{
		{"one job's cache", "cache/a", []string{"cache/b/file", "volumes/v/file"}},
		{"all caches", "cache", []string{"volumes/v/file"}},
		{"a job without a cache", "", []string{"cache/a/file", "cache/b/file", "volumes/v/file"}},
	} {
		disk := t.TempDir()
		for _, dir := range []string{"cache/a", "cache/b", "volumes/v"} {
			no(t, os.MkdirAll(filepath.Join(disk, dir), 0o700))
			no(t, os.WriteFile(filepath.Join(disk, dir, "file"), nil, 0o600))
		}
		w := &Worker{Directories: &inplace.Directories{}, CacheDir: filepath.Join(disk, "cache"), Log: slog.New(slog.DiscardHandler)}
		if c.remove == "" {
			w.removeCache("")
		} else {
			w.removeCache(filepath.Join(disk, c.remove))
		}
		left, err := fs.Glob(os.DirFS(disk), "*/*/file")
		no(t, err)
		if diff := cmp.Diff(c.want, left); diff != "" {
			t.Errorf("%s: files (-want +got):\n%s", c.name, diff)
		}
	}
}
