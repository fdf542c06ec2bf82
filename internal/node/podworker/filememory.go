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
// If the files do not fit, chargeFiles removes the volumes that grow most from cfg, so that a token is still renewed.
func (r resizer) chargeFiles(ctx context.Context, p *podRecord, cfg *volumes.Config) error {
	if p.state.filePeaks == nil {
		p.state.filePeaks = filePeaks{}
	}
	peaks := p.state.filePeaks
	err := r.makeRoom(ctx, p, peaks.totalWith(cfg.Volumes))
	for err != nil && peaks.totalWith(cfg.Volumes) > p.state.fileMemory {
		largest := slices.MaxFunc(cfg.Volumes, func(a, b volumes.Volume) int { return cmp.Compare(peaks.growth(a), peaks.growth(b)) })
		cfg.Volumes = slices.DeleteFunc(cfg.Volumes, func(v volumes.Volume) bool { return v.Name == largest.Name })
	}
	for _, v := range cfg.Volumes {
		peaks[v.Name] += peaks.growth(v)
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

// filePeaks has the largest size in memory so far of each volume, by name. A pod can hold the files of that time open.
type filePeaks map[string]int64

// totalWith returns how many bytes count against the pod's limit once the volumes are written.
func (f filePeaks) totalWith(next []volumes.Volume) (size int64) {
	for _, peak := range f {
		size += peak
	}
	for _, v := range next {
		size += f.growth(v)
	}
	return size - size%fileMemoryUnit
}

// growth returns by how many bytes a volume exceeds its peak.
func (f filePeaks) growth(v volumes.Volume) int64 {
	if v.Files == nil {
		return 0
	}
	return max(v.Files.MemorySize()-f[v.Name], 0)
}
