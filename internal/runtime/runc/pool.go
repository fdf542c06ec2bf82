package runc

import (
	"fmt"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// The kernel charges memory to the cgroup that allocated it. When that cgroup is removed, the charge remains only with its parents,
// although another process may still hold the memory. So the sandboxes of a runtime.SandboxConfig.MemoryPool have a common parent
// cgroup with a limit, one below each CgroupParent. All state of a pool is in the kernel.

// poolSlack is what a pool may use beyond its sandboxes' limits, in bytes. It covers the kernel's records of removed cgroups.
const poolSlack = 64 << 20

// poolName returns the name of a pool's cgroups. The @ keeps it apart from the IDs of sandboxes and containers.
func poolName(pool string) string { return "pool@" + pool }

// changeCgroup calls change, which creates, updates or removes the sandbox's cgroup, and then adapts the sandbox's pool.
func (s *sandbox) changeCgroup(change func() error) error {
	if s.cfg.MemoryPool == "" {
		return change()
	}
	name := poolName(s.cfg.MemoryPool)
	defer s.r.lockID(name)()
	if err := change(); err != nil {
		return err
	}
	if err := adaptPool(s.r.groups, PodsCgroup(s.r.cfg.CgroupRoot), filepath.Dir(s.cgroup())); err != nil {
		return fmt.Errorf("adapt cgroup %s: %w", name, err)
	}
	return nil
}

// adaptPool makes a pool's cgroup fit the sandboxes in it. pods is the cgroup of all sandboxes.
func adaptPool(groups shim.Cgroups, pods, cgroup string) error {
	sandboxes, err := groups.Children(cgroup)
	if err != nil {
		return err
	}
	if len(sandboxes) == 0 {
		return removeUnusedPool(groups, pods, filepath.Base(cgroup))
	}
	if err := groups.CoverMemoryLimits(cgroup, poolSlack); err != nil {
		return err
	}
	return groups.SumWeights(cgroup)
}

// removeUnusedPool removes all cgroups of a pool, unless any of them has a sandbox. That sandbox may hold memory that is charged to the
// pool's other cgroups.
func removeUnusedPool(groups shim.Cgroups, pods, name string) error {
	parents, err := groups.Children(pods)
	if err != nil {
		return err
	}
	cgroups := []string{beneath.Join(pods, name)}
	for _, parent := range parents {
		cgroups = append(cgroups, beneath.Join(pods, parent, name))
	}
	for _, cgroup := range cgroups {
		if sandboxes, err := groups.Children(cgroup); err != nil || len(sandboxes) > 0 {
			return err
		}
	}
	for _, cgroup := range cgroups {
		if err := groups.Remove(cgroup); err != nil {
			return err
		}
	}
	return nil
}
