package host

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/internal/node/nodeconfig"
)

// systemd runs `noded step-down` at every shutdown, also on machines without replicated volumes.
func TestStepDownWithoutVolumesChangesNothing(t *testing.T) {
	dir := t.TempDir()
	c := nodeconfig.Config{DataDir: filepath.Join(dir, "data"), RunDir: filepath.Join(dir, "run"), LogDir: filepath.Join(dir, "logs")}
	if err := StepDown(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	if created, err := os.ReadDir(dir); err != nil || len(created) > 0 {
		t.Errorf("created %v, %v", created, err)
	}
}
