package runc

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/runtimetest"
)

// TestCommonLimits checks that a container without limits is killed at the limit of all sandboxes, and that its neighbour and
// the programs that exec starts there go on.
func TestCommonLimits(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	p.r.cfg.Memory, p.r.cfg.Pids, p.r.cfg.SandboxPids = 96<<20, 900, 300
	other, err := p.r.StartSandbox(t.Context(), runtime.SandboxConfig{ID: "other"})
	must(t, err)
	for cgroup, limits := range map[string]map[string]string{
		PodsCgroup(p.r.cfg.CgroupRoot): {"memory": "100663296", "pids": "900"}, other.Cgroup: {"pids": "300"},
	} {
		for file, want := range limitFiles(p.r, limits) {
			if b, err := os.ReadFile(filepath.Join(file[0], cgroup, file[1])); err != nil || strings.TrimSpace(string(b)) != want {
				t.Fatalf("%v of %s: %q, %v", file, cgroup, b, err)
			}
		}
	}
	low, high := 700, 1000
	neighbour := p.start(func(c *runtime.ContainerConfig) { c.OOMScoreAdj = &low }, "stubborn")
	if out, c := p.run(func(c *runtime.ContainerConfig) { c.OOMScoreAdj = &high }, "eat"); !c.OOMKilled {
		t.Errorf("%+v %s", c, out)
	}
	read := runtime.ExecConfig{Args: []string{runtimetest.Path, "read", "/proc/self/oom_score_adj"}}
	if got := strings.TrimSpace(p.exec(neighbour.ID, read)); got != "700" {
		t.Errorf("a program that exec starts has oom_score_adj %q, want its container's 700", got)
	}
}
