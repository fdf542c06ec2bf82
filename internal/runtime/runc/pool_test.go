package runc

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

const mebibyte = 1 << 20

// inPool returns the configuration of a sandbox in the pool "shop".
func inPool(id, parent string, memory int64, shares uint64) runtime.SandboxConfig {
	return runtime.SandboxConfig{
		ID:           id,
		CgroupParent: parent,
		MemoryPool:   "shop",
		Resources:    runtime.Resources{Memory: memory, CPUShares: shares},
	}
}

// newPoolRuntime returns a runtime whose sandboxes may have the CgroupParent "burstable".
func newPoolRuntime(t *testing.T) *Runtime {
	t.Helper()
	r := mustOpen(t, newConfig(t))
	t.Cleanup(func() {
		defer r.Close()
		all, err := r.List(r.ctx)
		must(t, err)
		for _, s := range all {
			must(t, r.RemoveSandbox(r.ctx, s.ID))
		}
		parent := filepath.Join(PodsCgroup(r.cfg.CgroupRoot), "burstable")
		if left, err := r.groups.Children(parent); err != nil || len(left) > 0 {
			t.Errorf("cgroups left in %s: %v, %v", parent, left, err)
		}
		must(t, r.groups.Remove(parent))
	})
	return r
}

// TestMemoryOfRemovedSandboxesCountsForTheirPool lets one sandbox after the other leave memory behind. Files in a tmpfs stand for
// the memory that a sandbox in another cgroup of the pool has received through a socket.
func TestMemoryOfRemovedSandboxesCountsForTheirPool(t *testing.T) {
	const limit, each, senders = 64 * mebibyte, 40 * mebibyte, 6
	r := newPoolRuntime(t)
	r.cfg.Memory = 1 << 30 // no swap
	held := t.TempDir()
	must(t, unix.Mount("tmpfs", held, "tmpfs", 0, "size=256m"))
	t.Cleanup(func() { must(t, unix.Unmount(held, unix.MNT_DETACH)) })
	_, err := r.StartSandbox(t.Context(), inPool("receiver", "", limit, 0))
	must(t, err)

	p := &pod{T: t, r: r, logs: t.TempDir()}
	mount := func(c *runtime.ContainerConfig) { c.Mounts = []runtime.Mount{{Source: held, Target: "/held"}} }
	succeeded := 0
	for i := range senders {
		cfg := inPool("p", "burstable", limit, 0)
		cfg.LogDir = p.logs
		_, err := r.StartSandbox(t.Context(), cfg)
		must(t, err)
		out, c := p.run(mount, "allocate", fmt.Sprint("/held/", i), strconv.Itoa(each))
		must(t, r.RemoveSandbox(t.Context(), "p"))
		if c.ExitCode != 0 {
			t.Logf("sender %d: exit code %d: %s", i, c.ExitCode, out)
			break
		}
		succeeded++
	}
	if most := (limit + poolSlack) / each; succeeded < 2 || succeeded > most {
		t.Errorf("%d sandboxes have left %d MiB each, want 2 to %d", succeeded, each/mebibyte, most)
	}
}

func TestPoolFollowsItsSandboxes(t *testing.T) {
	r := newPoolRuntime(t)
	pool := filepath.Join(PodsCgroup(r.cfg.CgroupRoot), poolName("shop"))
	check := func(step string, memory int64, shares ...uint64) {
		t.Helper()
		want := map[[2]string]string{}
		if i := slices.IndexFunc(r.groups.Hierarchies, func(h shim.Hierarchy) bool { return contains(h.Controllers, "cpu") }); i >= 0 {
			file, weight := sumOfWeights(r.groups.Hierarchies[i], shares)
			want[[2]string{r.groups.Hierarchies[i].Mount, file}] = fmt.Sprint(weight)
		}
		for file, value := range limitFiles(r, map[string]string{"memory": fmt.Sprint(memory + poolSlack)}) {
			want[file] = value
		}
		for file, value := range want {
			b, err := os.ReadFile(filepath.Join(file[0], pool, file[1]))
			if got := strings.TrimSpace(string(b)); err != nil || got != value {
				t.Errorf("%s: %s is %q, %v; want %s", step, file[1], got, err, value)
			}
		}
	}

	_, err := r.StartSandbox(t.Context(), inPool("a", "", 100*mebibyte, 512))
	must(t, err)
	check("one sandbox", 100*mebibyte, 512)
	_, err = r.StartSandbox(t.Context(), inPool("b", "", 50*mebibyte, 1024))
	must(t, err)
	check("two sandboxes", 150*mebibyte, 512, 1024)
	must(t, r.UpdateSandbox(t.Context(), "b", runtime.Resources{Memory: 200 * mebibyte, CPUShares: 2048}))
	check("after a resize", 300*mebibyte, 512, 2048)
	must(t, r.RemoveSandbox(t.Context(), "b"))
	check("after a removal", 300*mebibyte, 512)

	must(t, r.RemoveSandbox(t.Context(), "a"))
	if r.groups.Exists(pool) {
		t.Errorf("cgroup %s exists without a sandbox", pool)
	}
}

// sumOfWeights returns the file with a cgroup's CPU weight in a hierarchy, and the sum of shares in that file's unit.
func sumOfWeights(h shim.Hierarchy, shares []uint64) (file string, sum uint64) {
	file = "cpu.shares"
	for _, n := range shares {
		if h.V2 {
			file = "cpu.weight"
			n = shim.Weight(n)
		}
		sum += n
	}
	return file, sum
}
