package shim

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
)

// TestFence checks that the members of a cgroup are killed, and that a process which joins later does not run.
func TestFence(t *testing.T) {
	testkit.NeedsRoot(t)
	const patience = 5 * time.Minute
	all, err := FindCgroups()
	if err != nil {
		t.Fatal(err)
	}
	no := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, h := range all.Hierarchies {
		if !h.V2 && !h.has("freezer") {
			continue
		}
		g := Cgroups{Hierarchies: []Hierarchy{h}}
		path := testkit.Cgroup("fence")
		dir := filepath.Join(h.Mount, path)
		no(g.Fence(path)) // missing
		no(g.Create(path))
		t.Cleanup(func() { no(errors.Join(g.Kill(path, patience), g.Remove(path))) })
		join := func(container string) *exec.Cmd {
			cmd := exec.Command("sleep", "3600")
			no(errors.Join(os.Mkdir(filepath.Join(dir, container), 0o755), cmd.Start()))
			no(writeCgroup(filepath.Join(dir, container), "cgroup.procs", fmt.Sprint(cmd.Process.Pid)))
			return cmd
		}
		member := join("running")
		no(g.Fence(path))
		late := join("starting")
		testkit.Eventually(t, patience, func() error {
			v1, _ := os.ReadFile(filepath.Join(dir, "starting", "freezer.state"))
			v2, _ := os.ReadFile(filepath.Join(dir, "starting", "cgroup.events"))
			if state := string(v1) + string(v2); !strings.Contains(state, "FROZEN") && !strings.Contains(state, "frozen 1") {
				return fmt.Errorf("%s: the late process runs: %q", h.Mount, state)
			}
			return nil
		})
		no(freeze(dir, false))
		if err := member.Wait(); err == nil || member.ProcessState.Exited() {
			t.Errorf("%s: the member ended with %v, want SIGKILL", h.Mount, err)
		}
		no(g.Kill(path, patience))
		_ = late.Wait() // killed
	}
}
