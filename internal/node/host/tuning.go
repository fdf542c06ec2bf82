package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// SizeKernel raises the limits that pods share with the machine, and sets the size of the conntrack table as soon as the kernel has
// the table. conntrackMax is that size, or 0 for the default. SizeKernel returns when ctx ends.
func SizeKernel(ctx context.Context, conntrackMax int64, log *slog.Logger) error {
	if err := network.RaiseSharedLimits(); err != nil {
		faults.Set(log, "raise the kernel's limits failed", fmt.Errorf("%w: make /proc/sys writable, and restart noded", err))
	}
	entries := cmp.Or(conntrackMax, network.ConntrackEntries(stats.MemoryTotal()))
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	err := network.SizeConntrack(entries, conntrackMax != 0)
	for errors.Is(err, fs.ErrNotExist) {
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		err = network.SizeConntrack(entries, conntrackMax != 0)
	}
	// On a shared kernel the table belongs to the host, which is worth a warning only if the user has asked for a size.
	expected := conntrackMax == 0 && errors.Is(err, network.ErrSharedKernel)
	if err != nil && !expected {
		faults.Set(log, "size the conntrack table failed", fmt.Errorf("%w: correct conntrack-max in noded.yaml, and restart noded", err))
	}
	<-ctx.Done()
	return nil
}

// MoveToBackground moves a process to a cgroup beside the pods' that gets a tenth of their processor time. With cgroup v2, a nice
// value counts only among the processes of one cgroup.
func MoveToBackground(cgroupRoot string, pid int) error {
	groups, err := shim.FindCgroups()
	if err != nil || !groups.Unified() {
		return err
	}
	group := filepath.Join(cgroupRoot, "backups")
	return cmp.Or(groups.Create(group), groups.Set(group, shim.Limits{CPUShares: 50}), groups.Join(group, pid))
}
