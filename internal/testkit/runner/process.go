package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// termGrace is the time between SIGTERM and SIGKILL, in which make deletes the targets that it has not finished.
	termGrace = time.Second
	// endMark is a line that no command prints.
	endMark = "\x00end\n"
	// heartbeat is the longest time without a line of progress.
	heartbeat = 30 * time.Second
)

// adoptOrphans makes this process the parent of its orphaned descendants. Testbeds and shims detach from the test that
// starts them, and could not be told from other people's processes otherwise.
func adoptOrphans() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become a subreaper: %w", err)
	}
	return nil
}

// runCommand runs a shell command in a process group of its own, and passes its output to p. It reports whether the command
// has succeeded. When ctx ends, it kills the group.
func runCommand(ctx context.Context, p *progress, command string, env ...string) (bool, error) {
	output, input, err := os.Pipe()
	if err != nil {
		return false, err
	}
	defer output.Close()
	defer input.Close()
	cmd := exec.Command("sh", "-c", command) //nolint:noctx // the whole group is killed below
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = input
	cmd.Stderr = input
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return false, err
	}
	pid := cmd.Process.Pid
	ended := make(chan bool, 1)
	go func() { ended <- reapUntil(pid) }()
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		readLines(output, p.consume)
	}()
	succeeded := supervise(ctx, p, pid, ended)
	// An orphan may hold the pipe open, so a line marks the end of the command's output.
	if _, err := input.WriteString("\n" + endMark); err != nil {
		return false, err
	}
	<-drained
	return succeeded, nil
}

// readLines passes lines to consume, up to endMark.
func readLines(file *os.File, consume func(line []byte)) {
	lines := bufio.NewReader(file)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil || string(line) == endMark {
			return
		}
		consume(line)
	}
}

// supervise waits for the end of the process that leads a group, and reports whether it has succeeded.
func supervise(ctx context.Context, p *progress, group int, ended <-chan bool) bool {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case succeeded := <-ended:
			return succeeded
		case <-tick.C:
			p.printRunningAfter(heartbeat)
		case <-ctx.Done():
			p.mute()
			_ = unix.Kill(-group, unix.SIGTERM) // fails if the group has ended
			time.Sleep(termGrace)
			_ = unix.Kill(-group, unix.SIGKILL)
			<-ended
			return false
		}
	}
}

// reapUntil reaps all children until the given child ends, and reports whether it has succeeded. Orphans must be reaped as
// init would reap them, because tests wait for processes to vanish.
func reapUntil(child int) bool {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return false
		case pid == child:
			return status.Exited() && status.ExitStatus() == 0
		}
	}
}

// killChildren kills the children of this process and reaps those that have ended. It returns the number of children that
// it has found. Their own children become children of this process in turn, so callers repeat it until it returns 0.
func killChildren() int {
	children := childrenOf(os.Getpid())
	for _, pid := range children {
		// The ID of a child is not reused before it is reaped, so the signal cannot reach a stranger.
		_ = unix.Kill(pid, unix.SIGKILL)
		_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
	}
	return len(children)
}

func childrenOf(parent int) (children []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, file := range files {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // the process has ended
		}
		// The state and the parent follow the name, which may contain any character.
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(fields) < 2 || string(fields[1]) != strconv.Itoa(parent) {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil {
			children = append(children, pid)
		}
	}
	return children
}
