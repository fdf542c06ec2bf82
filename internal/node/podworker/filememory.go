package podworker

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes"
)

// The kernel charges the pages of a tmpfs to the process that writes them, which for a pod's Secrets is noded. So the worker takes
// their size off the pod's memory limit instead.

// fileMemoryUnit is the unit in which files count, rounded down. A token and a few small Secrets leave the limit as it is.
const fileMemoryUnit = 1 << 20

// limits returns the limits of the pod's cgroup.
func (p *podRecord) limits() runtime.Resources {
	r := podLimits(p.pod)
	if r.Memory > 0 && p.state.fileMemory > 0 {
		r.Memory = max(r.Memory-p.state.fileMemory, fileMemoryUnit)
	}
	return r
}

// chargeFiles lowers the pod's memory limit before the files of cfg are written. The limit does not rise again when files shrink.
// If the files do not fit, chargeFiles removes the largest volumes from cfg, so that a token in a small volume is still renewed.
func (r resizer) chargeFiles(ctx context.Context, p *podRecord, cfg *volumes.Config) error {
	err := r.makeRoom(ctx, p, fileMemory(cfg.Volumes))
	for err != nil && fileMemory(cfg.Volumes) > p.state.fileMemory {
		largest := slices.MaxFunc(cfg.Volumes, func(a, b volumes.Volume) int { return cmp.Compare(memoryOf(a), memoryOf(b)) })
		cfg.Volumes = slices.DeleteFunc(cfg.Volumes, func(v volumes.Volume) bool { return v.Name == largest.Name })
	}
	return err
}

// makeRoom takes size bytes off the pod's memory limit, unless that has happened before.
func (r resizer) makeRoom(ctx context.Context, p *podRecord, size int64) error {
	limit := podLimits(p.pod).Memory
	switch {
	case size <= p.state.fileMemory:
		return nil
	case limit > 0 && size >= limit:
		return fmt.Errorf("the files of the pod's secret and projected volumes need %d MiB of memory, and the pod's limit is %d MiB; "+
			"raise the limit", size>>20, limit>>20)
	case limit > 0 && p.state.sandbox:
		lowered := p.state.limits
		lowered.Memory = min(lowered.Memory, limit-size)
		err := r.checkUsage("the pod", p.state.cgroup, lowered.Memory, p.state.limits.Memory)
		if err == nil {
			err = r.limitSandbox(ctx, p, lowered)
		}
		if err != nil {
			return fmt.Errorf("make room for %d MiB of secret and projected files: %w", size>>20, err)
		}
	}
	p.state.fileMemory = size
	return nil
}

// fileMemory returns how many bytes of volumes count against their pod's limit.
func fileMemory(all []volumes.Volume) (size int64) {
	for _, v := range all {
		size += memoryOf(v)
	}
	return size - size%fileMemoryUnit
}

func memoryOf(v volumes.Volume) int64 {
	if v.Files == nil {
		return 0
	}
	return v.Files.MemorySize()
}
