package nodeconfig

import (
	"cmp"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime/runc"
)

// The least that the settings must leave to the pods.
const (
	minPodsMemory = 128 << 20
	minPodPIDs    = 32
)

// PodLimits are the limits that protect the machine from its pods.
type PodLimits struct {
	// Memory and PIDs apply to all pods together, PodPIDs to each pod.
	Memory, PIDs, PodPIDs int64
}

// Limits returns the limits of the pods on this machine.
func (c *Config) Limits() (PodLimits, error) {
	tasks, err := stats.MachineTasks()
	if err != nil {
		return PodLimits{}, err
	}
	return c.limitsFor(stats.MemoryTotal(), tasks.Limit)
}

// limitsFor returns the limits of the pods on a machine with so many bytes of memory and so many process IDs.
func (c *Config) limitsFor(memory, pids int64) (PodLimits, error) {
	reserved := min(256<<20+memory/50, memory/3) >> 20 << 20
	if c.ReservedMemory != "" {
		q, err := resource.ParseQuantity(c.ReservedMemory)
		reserved = q.Value()
		if err != nil || reserved < 0 || reserved > memory-minPodsMemory {
			return PodLimits{}, fmt.Errorf(
				"reserved-memory %q: must be a size such as 512Mi that leaves %dMi of the machine's %dMi to the pods",
				c.ReservedMemory, minPodsMemory>>20, memory>>20)
		}
	}
	if c.ReservedPIDs < 0 || c.ReservedPIDs > pids-minPodPIDs {
		return PodLimits{}, fmt.Errorf("reserved-pids %d: must be 1 to %d on this machine, or 0 for the default",
			c.ReservedPIDs, pids-minPodPIDs)
	}
	if c.PodMaxPIDs != 0 && c.PodMaxPIDs < minPodPIDs {
		return PodLimits{}, fmt.Errorf("pod-max-pids %d: must be at least %d, or 0 for the default", c.PodMaxPIDs, minPodPIDs)
	}
	l := PodLimits{Memory: memory - reserved, PIDs: pids - cmp.Or(c.ReservedPIDs, pids/5)}
	// A fork bomb must reach its limit before it takes the pods' memory: the kernel would kill the largest process, which belongs
	// to another pod.
	l.PodPIDs = min(cmp.Or(c.PodMaxPIDs, max(min(memory/(2<<20), l.PIDs/4), 512)), l.PIDs)
	return l, nil
}

func (c *Config) leaveTimeout() (time.Duration, error) {
	d, err := time.ParseDuration(c.LeaveTimeout)
	if err != nil || d < time.Second || d > 30*time.Second {
		return 0, fmt.Errorf("leave-services-timeout %q: must be a duration of 1s to 30s, such as 5s", c.LeaveTimeout)
	}
	return d, nil
}

func (c *Config) maxRestartDelay() (time.Duration, error) {
	d, err := time.ParseDuration(c.MaxRestartDelay)
	if err != nil || d < time.Second || d > 5*time.Minute {
		return 0, fmt.Errorf("max-restart-delay %q: must be a duration of 1s to 5m, such as 30s", c.MaxRestartDelay)
	}
	return d, nil
}

func (c *Config) endedLogs() (endedlogs.Limits, error) {
	age, err := time.ParseDuration(c.EndedLogsMaxAge)
	if err != nil || age < time.Hour {
		return endedlogs.Limits{}, fmt.Errorf("ended-logs-max-age %q: must be a duration of at least 1h, such as 168h", c.EndedLogsMaxAge)
	}
	size, err := resource.ParseQuantity(c.EndedLogsSize)
	tooSmall := !size.IsZero() && size.Value() < 1<<20
	if err != nil || tooSmall {
		return endedlogs.Limits{}, fmt.Errorf("ended-logs-size %q: must be a size of at least 1Mi, such as 256Mi, or 0", c.EndedLogsSize)
	}
	return endedlogs.Limits{Age: age, Size: size.Value()}, nil
}

// eviction returns the options of garbage collection and eviction, without a Meter.
func (c *Config) eviction() (*eviction.Options, error) {
	limits, err := c.Limits()
	if err != nil {
		return nil, err
	}
	o := &eviction.Options{PodsCgroup: runc.PodsCgroup(c.CgroupRoot), PodsMemory: limits.Memory, Dirs: eviction.Dirs{
		Containers: c.RuntimeDir(), EmptyDirs: c.EmptyDirs(), Images: c.imageDir(), Logs: c.LogDir, Volumes: c.VolumeDir,
		Pods: c.PodsDir(),
	}}
	if o.Hold, err = time.ParseDuration(c.PressureHold); err != nil || o.Hold < 0 {
		return nil, fmt.Errorf("pressure-hold %q: must be a duration such as 5m", c.PressureHold)
	}
	o.ImageMaxAge, err = time.ParseDuration(c.ImageMaxAge)
	tooShort := o.ImageMaxAge != 0 && o.ImageMaxAge < time.Hour
	if err != nil || tooShort {
		return nil, fmt.Errorf("image-max-age %q: must be a duration of at least 1h, such as 720h, or 0s", c.ImageMaxAge)
	}
	return o, nil
}
