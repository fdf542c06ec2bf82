// Package sandbox runs one of the machine's programs, such as restic or tar, on the files of one volume. The
// program sees the machine's programs and libraries, the network, and that volume. It sees no other data and
// no other process, has only the capabilities that concern files, and ends with its caller.
package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Paths in the sandbox.
const (
	// Data is the mount point of Command.Volume.
	Data = "/data"
	// Cache is the mount point of Command.Cache.
	Cache = "/cache"
	// GateFile is an empty file, see Command.Gate.
	GateFile = "/gate"
)

// Volume has the files on which a program works. At most one field is set.
type Volume struct {
	// Device is a block device with an ext4 file system.
	Device string
	// Directory is an open directory of the machine. The program does not see the mounts below it.
	Directory *os.File
}

// Command describes one run of a program.
type Command struct {
	// Program is searched in the PATH. Its package has the same name.
	Program   string
	Args, Env []string
	// Files has the contents of files that exist only in the sandbox, by absolute path. They share the root
	// directory with the volume, so secrets belong in Env, which no path reaches.
	Files map[string]string
	// Volume is read-only unless Writable is set. The program can read and create its symbolic links, but cannot follow them.
	Volume   Volume
	Writable bool
	// Cache is a directory of the machine that the program may write to, or "".
	Cache string
	// Memory limits the program's data, in bytes; 0 means no limit. Its temporary files may take another
	// 256 MiB.
	Memory int64
	// Background, if not nil, gives the program a low priority. It is called with the process ID, to do the
	// same for its cgroup.
	Background func(pid int) error
	// Gate, if not nil, is called when the program opens GateFile. The program waits until Gate returns.
	Gate func(context.Context) error
	// If Stdin fails, the program is killed, so that it cannot take a part of its input for all of it.
	Stdin  io.Reader
	Stdout io.Writer
	// Filter, if not nil, replaces each line of the program's messages.
	Filter func(line string) string
}

// ExitError describes a program that has failed.
type ExitError struct {
	Program string
	Code    int
	// Stderr has the beginning and the end of the program's messages.
	Stderr string
}

// Error implements error.
func (e *ExitError) Error() string {
	text := strings.TrimPrefix(strings.Join(strings.Fields(e.Stderr), " "), e.Program+": ")
	return e.Program + ": " + cmp.Or(text, fmt.Sprint("exit code ", e.Code))
}

// Run runs the program. If ctx ends, Run kills the program, waits for its end, and returns the cause.
func Run(ctx context.Context, c Command) error {
	program, err := exec.LookPath(c.Program)
	if err != nil {
		return fmt.Errorf("the program %s is missing: install its package (apt install %[1]s)", c.Program)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer cancel(nil)

	messages := &excerpt{filter: c.Filter}
	cmd := c.command(ctx, messages)
	abort := func(err error) {
		if err != nil {
			cancel(err)
			_ = cmd.Process.Kill() // it may have ended
		}
	}
	if c.Stdin != nil {
		cmd.Stdin = input{from: c.Stdin, failed: abort}
	}
	err = onOwnThread(func() error {
		gate, err := c.enter(program)
		if err != nil {
			return fmt.Errorf("create the sandbox for %s: %w", c.Program, err)
		}
		defer func() { _ = unix.Unmount(Data, 0) }() // the end of the thread does the same, but later
		if err := c.start(cmd); err != nil {
			return errors.Join(err, gate.Close())
		}
		helpers.Go(func() { abort(c.supervise(ctx, cmd.Process.Pid)) })
		helpers.Go(func() { c.serveGate(ctx, gate, abort) })
		return cmd.Wait()
	})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return &ExitError{Program: c.Program, Code: exit.ExitCode(), Stderr: messages.String()}
	}
	return err
}

// command returns the process to start from a thread that has entered the sandbox.
func (c Command) command(ctx context.Context, stderr io.Writer) *exec.Cmd {
	cmd := exec.CommandContext(ctx, programFile, c.Args...)
	cmd.Args[0] = c.Program
	cmd.Env = append([]string{"PATH=/usr/bin:/bin", "HOME=/", "LC_ALL=C.UTF-8"}, c.Env...)
	cmd.Stdout = c.Stdout
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWPID,
		Setsid:     true,
		Pdeathsig:  syscall.SIGKILL,
	}
	return cmd
}

// onOwnThread runs f on a thread that ends afterwards. It avoids the main thread, which cannot end and which
// /proc/self shows.
func onOwnThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			done <- f()
			return
		}
		defer runtime.UnlockOSThread()
		done <- onOwnThread(f)
	}()
	return <-done
}
