package host

import (
	"errors"
	"os"
	"testing"

	"github.com/wherry-project/wherry/internal/node/nodeconfig"
)

func TestExistingDataDirIsClosedToOtherUsers(t *testing.T) {
	c := nodeconfig.Config{DataDir: t.TempDir(), RunDir: t.TempDir(), LogDir: t.TempDir()}
	if err := errors.Join(os.Chmod(c.DataDir, 0o755), createDirs(c)); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(c.DataDir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("data-dir is %v (%v), want the mode 0700", info, err)
	}
}
