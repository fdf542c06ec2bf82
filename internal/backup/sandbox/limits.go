package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// A program is stalled, and is killed, if it reads fewer than stallBytes within stallTime.
const (
	stallTime  = 15 * time.Minute
	stallBytes = 256 << 10
)

// The arguments of ioprio_set(2).
const (
	ioprioWhoProcess = 1
	lowestBestEffort = 2<<13 | 7
)

// start starts the program, which inherits the priorities of the thread.
func (c Command) start(cmd *exec.Cmd) error {
	nice := 0
	if c.Background != nil {
		nice = 10
		_, _, errno := unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, 0, lowestBestEffort)
		if errno != 0 {
			return os.NewSyscallError("ioprio_set", errno)
		}
	}
	err := unix.Setpriority(unix.PRIO_PROCESS, 0, nice)
	if err != nil && !errors.Is(err, unix.EACCES) { // the priority is lower already
		return os.NewSyscallError("setpriority", err)
	}
	return cmd.Start()
}

// supervise limits a process, and returns an error when the process stalls.
func (c Command) supervise(ctx context.Context, pid int) error {
	if err := c.limit(pid); err != nil && exists(pid) {
		return fmt.Errorf("limit %s: %w", c.Program, err)
	}
	var before int64
	for wake.Sleep(ctx, stallTime) {
		read, err := bytesRead(pid)
		if err != nil { // a kernel may lack the counter; the caller has a time limit too
			continue
		}
		if read-before < stallBytes {
			return fmt.Errorf("%s has made no progress for %v", c.Program, stallTime)
		}
		before = read
	}
	return nil
}

func (c Command) limit(pid int) error {
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0); err != nil {
		return err
	}
	if c.Memory > 0 {
		limit := &unix.Rlimit{Cur: uint64(c.Memory), Max: uint64(c.Memory)}
		if err := unix.Prlimit(pid, unix.RLIMIT_DATA, limit, nil); err != nil {
			return err
		}
	}
	if c.Background != nil {
		return c.Background(pid)
	}
	return nil
}

func exists(pid int) bool { return unix.Kill(pid, 0) == nil }

func bytesRead(pid int) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return 0, err
	}
	var n int64
	_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	return n, err
}
