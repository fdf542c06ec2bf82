package shim

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Kill kills all processes in the cgroup at path and below it, and waits for them to end, for at
// most the given time.
func (g Cgroups) Kill(path string, within time.Duration) error {
	deadline := time.Now().Add(within)
	for {
		pids, err := g.Pids(path)
		if err != nil || len(pids) == 0 {
			return err
		}
		if dir, err := g.freezer(path); err == nil {
			// Signal the processes while they are frozen, so that no process runs or forks while
			// the rest are killed. This matters for processes that Hold has frozen for security.
			_ = stop(dir, killTimeout)
			if all, err := g.Pids(path); err == nil {
				pids = all
			}
			for _, pid := range pids {
				_ = killAndWait(pid, path, 0)
			}
			// In v1, a frozen process does not die.
			_ = eachDir(dir, func(dir string) error { return freeze(dir, false) })
		}
		for _, pid := range pids {
			if err := killAndWait(pid, path, time.Until(deadline)); err != nil {
				return fmt.Errorf("kill cgroup %s: %w", path, err)
			}
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("kill cgroup %s: processes %v are still there after %v", path, pids, within)
		}
	}
}

// fenceRounds limits how often Fence lists a cgroup's processes.
const fenceRounds = 100

// Fence sends SIGKILL to all processes in the cgroup at path and below it, and leaves the cgroup frozen, so that a process that
// joins later does not run either. It does not wait for the processes. In v1 they end only with Kill. A missing cgroup is no error.
func (g Cgroups) Fence(path string) error {
	dir, err := g.freezer(path)
	if err != nil {
		return err
	}
	if err := freeze(dir, true); err != nil && g.Exists(path) {
		return fmt.Errorf("freeze cgroup %s: %w", path, err)
	}
	signalled := map[int]bool{}
	for range fenceRounds { // a process may have been forking
		pids, err := g.Pids(path)
		if err != nil {
			return err
		}
		before := len(signalled)
		for _, pid := range pids {
			if err := killMember(pid, path, func(int) error { return nil }); err != nil {
				return fmt.Errorf("kill cgroup %s: %w", path, err)
			}
			signalled[pid] = true
		}
		if len(signalled) == before {
			return nil
		}
	}
	return fmt.Errorf("kill cgroup %s: new processes keep appearing", path)
}

// killAndWait kills one process of the cgroup at path and waits for it to end.
func killAndWait(pid int, path string, within time.Duration) error {
	return killMember(pid, path, func(pidfd int) error {
		ended, err := pollIn(pidfd, within)
		if err == nil && !ended {
			err = fmt.Errorf("process %d did not exit after SIGKILL", pid)
		}
		return err
	})
}

// killMember kills a process if it is in the cgroup at path, and then calls killed. The pidfd pins the
// process: a check after the open proves that the pid was not reused.
func killMember(pid int, path string, killed func(pidfd int) error) error {
	fd, err := pidfdOpen(pid)
	if errors.Is(err, syscall.ESRCH) {
		return nil
	} else if err != nil {
		return err
	}
	defer syscall.Close(fd)
	member, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil || !strings.Contains(string(member), strings.TrimSuffix(path, "/")) {
		return nil //nolint:nilerr // the process has ended
	}
	if err := pidfdKill(fd); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("process %d: %w", pid, err)
	}
	return killed(fd)
}
