package volumes

import (
	"errors"
	"os"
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
