package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime/runc"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// The least that the settings must leave to the pods.
const (
	minPodsMemory = 128 << 20
	minPodPIDs    = 32
)

// podLimits are the limits that protect the machine from its pods.
type podLimits struct {
	// memory and pids apply to all pods together, podPIDs to each pod.
	memory, pids, podPIDs int64
}

// limits returns the limits of the pods on this machine.
func (c *config) limits() (podLimits, error) {
	tasks, err := stats.MachineTasks()
	if err != nil {
		return podLimits{}, err
	}
	return c.limitsFor(stats.MemoryTotal(), tasks.Limit)
}

// limitsFor returns the limits of the pods on a machine with so many bytes of memory and so many process IDs.
func (c *config) limitsFor(memory, pids int64) (podLimits, error) {
	reserved := min(256<<20+memory/50, memory/3) >> 20 << 20
	if c.ReservedMemory != "" {
		q, err := resource.ParseQuantity(c.ReservedMemory)
		reserved = q.Value()
		if err != nil || reserved < 0 || reserved > memory-minPodsMemory {
			return podLimits{}, fmt.Errorf(
				"reserved-memory %q: must be a size such as 512Mi that leaves %dMi of the machine's %dMi to the pods",
				c.ReservedMemory, minPodsMemory>>20, memory>>20)
		}
	}
	if c.ReservedPIDs < 0 || c.ReservedPIDs > pids-minPodPIDs {
		return podLimits{}, fmt.Errorf("reserved-pids %d: must be 1 to %d on this machine, or 0 for the default",
			c.ReservedPIDs, pids-minPodPIDs)
	}
	if c.PodMaxPIDs != 0 && c.PodMaxPIDs < minPodPIDs {
		return podLimits{}, fmt.Errorf("pod-max-pids %d: must be at least %d, or 0 for the default", c.PodMaxPIDs, minPodPIDs)
	}
	l := podLimits{memory: memory - reserved, pids: pids - cmp.Or(c.ReservedPIDs, pids/5)}
	// A fork bomb must reach its limit before it takes the pods' memory: the kernel would kill the largest process, which belongs
	// to another pod.
	l.podPIDs = min(cmp.Or(c.PodMaxPIDs, max(min(memory/(2<<20), l.pids/4), 512)), l.pids)
	return l, nil
}

func (c *config) leaveTimeout() (time.Duration, error) {
	d, err := time.ParseDuration(c.LeaveTimeout)
	if err != nil || d < time.Second || d > 30*time.Second {
		return 0, fmt.Errorf("leave-services-timeout %q: must be a duration of 1s to 30s, such as 5s", c.LeaveTimeout)
	}
	return d, nil
}

func (c *config) maxRestartDelay() (time.Duration, error) {
	d, err := time.ParseDuration(c.MaxRestartDelay)
	if err != nil || d < time.Second || d > 5*time.Minute {
		return 0, fmt.Errorf("max-restart-delay %q: must be a duration of 1s to 5m, such as 30s", c.MaxRestartDelay)
	}
	return d, nil
}

func (c *config) endedLogs() (endedlogs.Limits, error) {
	age, err := time.ParseDuration(c.EndedLogsMaxAge)
	if err != nil || age < time.Hour {
		return endedlogs.Limits{}, fmt.Errorf("ended-logs-max-age %q: must be a duration of at least 1h, such as 168h", c.EndedLogsMaxAge)
	}
	size, err := resource.ParseQuantity(c.EndedLogsSize)
	if err != nil || !size.IsZero() && size.Value() < 1<<20 {
		return endedlogs.Limits{}, fmt.Errorf("ended-logs-size %q: must be a size of at least 1Mi, such as 256Mi, or 0", c.EndedLogsSize)
	}
	return endedlogs.Limits{Age: age, Size: size.Value()}, nil
}

// eviction returns the options of garbage collection and eviction, without a Meter.
func (c *config) eviction() (*eviction.Options, error) {
	limits, err := c.limits()
	if err != nil {
		return nil, err
	}
	o := &eviction.Options{PodsCgroup: runc.PodsCgroup(c.CgroupRoot), PodsMemory: limits.memory, Dirs: eviction.Dirs{
		Containers: c.runtimeDir(), EmptyDirs: c.emptyDirs(), Images: c.imageDir(), Logs: c.LogDir, Volumes: c.VolumeDir,
	}}
	if o.Hold, err = time.ParseDuration(c.PressureHold); err != nil || o.Hold < 0 {
		return nil, fmt.Errorf("pressure-hold %q: must be a duration such as 5m", c.PressureHold)
	}
	if o.ImageMaxAge, err = time.ParseDuration(c.ImageMaxAge); err != nil || o.ImageMaxAge != 0 && o.ImageMaxAge < time.Hour {
		return nil, fmt.Errorf("image-max-age %q: must be a duration of at least 1h, such as 720h, or 0s", c.ImageMaxAge)
	}
	return o, nil
}

func (c *config) runtimeDir() string { return filepath.Join(c.DataDir, "runtime") }
func (c *config) emptyDirs() string  { return filepath.Join(c.DataDir, "volumes") }
func (c *config) imageDir() string   { return filepath.Join(c.DataDir, "images") }

// sizeConntrack sets the size of the conntrack table as soon as the kernel has the table. It returns when ctx ends.
func sizeConntrack(ctx context.Context, setting int64, log *slog.Logger) error {
	entries := cmp.Or(setting, network.ConntrackEntries(stats.MemoryTotal()))
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	err := network.SizeConntrack(entries, setting != 0)
	for errors.Is(err, fs.ErrNotExist) {
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		err = network.SizeConntrack(entries, setting != 0)
	}
	if err != nil && (setting != 0 || !errors.Is(err, network.ErrSharedKernel)) {
		log.Warn("size the conntrack table failed", "entries", entries, "err", err)
	}
	<-ctx.Done()
	return nil
}

// background moves a process to a cgroup beside the pods' that gets a tenth of their processor time. With cgroup v2, a nice value
// counts only among the processes of one cgroup.
func (c config) background(pid int) error {
	groups, err := shim.FindCgroups()
	if err != nil || !groups.Unified() {
		return err
	}
	group := filepath.Join(c.CgroupRoot, "backups")
	return cmp.Or(groups.Create(group), groups.Set(group, shim.Limits{CPUShares: 50}), groups.Join(group, pid))
}
