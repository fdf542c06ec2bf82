package volumes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// TestSetGroupLimitsPaths: the walk holds the path of each level, so its memory grows with the square of the depth.
func TestSetGroupLimitsPaths(t *testing.T) {
	for _, tt := range []struct {
		name   string
		levels int
		want   error
	}{
		{"the longest path", 16, nil},
		{"one more level", 17, syscall.ENAMETOOLONG},
	} {
		dir := t.TempDir()
		root, err := os.OpenRoot(dir)
		noError(t, err)
		path := "." + strings.Repeat("/"+strings.Repeat("d", 255), tt.levels)
		noError(t, root.MkdirAll(path, 0o700), root.Close())
		if err := SetGroup(t.Context(), dir, int64(os.Getgid()), true); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}

// briefContext ends after some calls of Err.
type briefContext struct {
	context.Context
	left int
}

func (c *briefContext) Err() error {
	c.left--
	if c.left < 0 {
		return context.Canceled
	}
	return nil
}

// TestSetGroupReadsInBatches: hard links need no inodes, so a small volume can have millions in one directory.
func TestSetGroupReadsInBatches(t *testing.T) {
	dir := t.TempDir()
	noError(t, os.WriteFile(dir+"/file", nil, 0o600))
	for i := range 4000 {
		noError(t, os.Link(dir+"/file", fmt.Sprintf("%s/%0255d", dir, i)))
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := SetGroup(&briefContext{t.Context(), 3}, dir, int64(os.Getgid()), true)
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, context.Canceled) || got > 512<<10 {
		t.Errorf("the first files took %d bytes and gave %v, want at most 512 KiB and a cancellation", got, err)
	}
}
