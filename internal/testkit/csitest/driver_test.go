package csitest

import (
	"path/filepath"
	"testing"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"

	"github.com/wherry-project/wherry/internal/testkit"
)

// TestSanity runs the CSI project's own tests.
func TestSanity(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	socket := filepath.Join(dir, "csi.sock")
	Listen(t, &Driver{Dir: dir, Node: "n1"}, socket)
	cfg := sanity.NewTestConfig()
	cfg.Address = "unix://" + socket
	cfg.TargetPath, cfg.StagingPath = filepath.Join(dir, "target"), filepath.Join(dir, "staging")
	sanity.Test(t, cfg)
}
