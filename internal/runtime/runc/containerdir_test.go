package runc

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestContainerStartsOnFullDisk(t *testing.T) {
	t.Run("no space", func(t *testing.T) { startOnFullDisk(t, 4<<20) })
	t.Run("no inodes", func(t *testing.T) { startOnFullDisk(t, 0) })
}

// startOnFullDisk fills the disk with files of a size, and then starts containers.
func startOnFullDisk(t *testing.T, fileSize int) {
	testkit.NeedsRoot(t)
	cfg := newConfig(t)
	must(t, os.MkdirAll(cfg.StateDir, 0o700))
	must(t, unix.Mount("tmpfs", cfg.StateDir, "tmpfs", 0, "size=4m,nr_inodes=200"))
	t.Cleanup(func() { must(t, unix.Unmount(cfg.StateDir, unix.MNT_DETACH)) })
	p := &pod{T: t, r: mustOpen(t, cfg), logs: t.TempDir()}
	t.Cleanup(func() { p.r.Close() })
	_, err := p.r.StartSandbox(t.Context(), runtime.SandboxConfig{ID: "p", LogDir: p.logs})
	must(t, err)
	t.Cleanup(func() { must(t, p.r.RemoveSandbox(context.Background(), "p")) })
	for i := 0; err == nil && i < 200; i++ {
		err = os.WriteFile(filepath.Join(cfg.StateDir, "p", fmt.Sprint("hog", i)), make([]byte, fileSize), 0o600)
	}
	if !writable.Full(err) {
		t.Fatalf("fill the disk: %v", err)
	}
	out, ended := p.run(nil, "write", "/file", "x")
	if out != "" || ended.ExitCode != 0 {
		t.Errorf("a write to the writable layer: %q, exit code %d", out, ended.ExitCode)
	}
	must(t, p.r.RemoveContainer(t.Context(), "p", ended.ID))
	running := p.start(func(c *runtime.ContainerConfig) { c.LogPath = filepath.Join(cfg.StateDir, "p", "0.log") }, "stubborn")

	p.r.Close()
	p.r = mustOpen(t, cfg)
	all, err := p.r.List(t.Context())
	must(t, err)
	if len(all) != 1 || len(all[0].Containers) != 1 || all[0].Containers[0].PID != running.PID {
		t.Errorf("the next runtime finds %+v, want only the container %+v", all, running)
	}
	must(t, p.r.RemoveSandbox(t.Context(), "p"))
	if left, err := mounts.Below(filepath.Join(cfg.RunDir, "p")); err != nil || len(left) > 0 {
		t.Errorf("still mounted: %v, %v", left, err)
	}
}
