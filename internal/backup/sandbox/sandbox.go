// Package sandbox runs one of the machine's programs, such as restic or tar, on the files of one volume. The program sees the
// machine's programs and libraries, the network, and that volume. It sees no other data and no other process, has only the
// capabilities that concern files, and ends with its caller.
package sandbox

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// Paths in the sandbox.
const (
	// Data is the mount point of Command.Device.
	Data = "/data"
	// Cache is the mount point of Command.Cache.
	Cache = "/cache"
	// GateFile is an empty file, see Command.Gate.
	GateFile = "/gate"
)

// A program is stalled, and is killed, if it reads fewer than stallBytes within stallTime.
const (
	stallTime  = 15 * time.Minute
	stallBytes = 256 << 10
)

// Command describes one run of a program.
type Command struct {
	// Program is searched in the PATH. Its package has the same name.
	Program   string
	Args, Env []string
	// Files has the contents of files that exist only in the sandbox, by absolute path.
	Files map[string]string
	// Device is a block device with an ext4 file system, or "". It is read-only unless Writable is set.
	Device   string
	Writable bool
	// Cache is a directory of the machine that the program may write to, or "".
	Cache string
	// Memory limits the program's data, in bytes; 0 means no limit. Its temporary files may take another 256 MiB.
	Memory int64
	// Background, if not nil, gives the program a low priority. It is called with the process ID, to do the same for its cgroup.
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

	messages := ends{filter: c.Filter}
	cmd := exec.CommandContext(ctx, programFile, c.Args...)
	cmd.Args[0], cmd.Env = c.Program, append([]string{"PATH=/usr/bin:/bin", "HOME=/", "LC_ALL=C.UTF-8"}, c.Env...)
	cmd.Stdout, cmd.Stderr = c.Stdout, &messages
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID, Setsid: true, Pdeathsig: syscall.SIGKILL}
	abort := func(err error) {
		if err != nil {
			cancel(err)
			_ = cmd.Process.Kill() // it may have ended
		}
	}
	if c.Stdin != nil {
		cmd.Stdin = input{c.Stdin, abort}
	}
	err = onOwnThread(func() error {
		gate, err := c.enter(program)
		if err != nil {
			return fmt.Errorf("create the sandbox for %s: %w", c.Program, err)
		}
		defer unix.Unmount(Data, 0) //nolint:errcheck // the end of the thread does the same, but later
		if err := c.start(cmd); err != nil {
			return errors.Join(err, gate.Close())
		}
		helpers.Go(func() { abort(c.supervise(ctx, cmd.Process.Pid)) })
		helpers.Go(func() { c.serveGate(ctx, gate, abort) })
		return cmd.Wait()
	})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	} else if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return &ExitError{c.Program, exit.ExitCode(), messages.String()}
	}
	return err
}

// onOwnThread runs f on a thread that ends afterwards. It avoids the main thread, which cannot end and which /proc/self shows.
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

// start starts the program, which inherits the priorities of the thread.
func (c Command) start(cmd *exec.Cmd) error {
	const thread, lowestBestEffort = 1, 2<<13 | 7 // see ioprio_set(2)
	nice := 0
	if c.Background != nil {
		nice = 10
		if _, _, errno := unix.Syscall(unix.SYS_IOPRIO_SET, thread, 0, lowestBestEffort); errno != 0 {
			return os.NewSyscallError("ioprio_set", errno)
		}
	}
	if err := unix.Setpriority(unix.PRIO_PROCESS, 0, nice); err != nil && !errors.Is(err, unix.EACCES) { // it is lower already
		return os.NewSyscallError("setpriority", err)
	}
	return cmd.Start()
}

// supervise limits a process, and returns an error when the process stalls.
func (c Command) supervise(ctx context.Context, pid int) error {
	proc := "/proc/" + strconv.Itoa(pid)
	err := os.WriteFile(proc+"/oom_score_adj", []byte("1000"), 0)
	if err == nil && c.Memory > 0 {
		err = unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: uint64(c.Memory), Max: uint64(c.Memory)}, nil)
	}
	if err == nil && c.Background != nil {
		err = c.Background(pid)
	}
	if err != nil && unix.Kill(pid, 0) == nil {
		return fmt.Errorf("limit %s: %w", c.Program, err)
	}
	for before, read := 0, 0; wake.Sleep(ctx, stallTime); before = read {
		text, _ := os.ReadFile(proc + "/io") // a kernel may lack the file; the caller has a time limit too
		if _, err := fmt.Sscanf(string(text), "rchar: %d", &read); err == nil && read-before < stallBytes {
			return fmt.Errorf("%s has made no progress for %v", c.Program, stallTime)
		}
	}
	return nil
}

// serveGate calls Gate when the FIFO has a reader, and closes the FIFO.
func (c Command) serveGate(ctx context.Context, fifo *os.File, abort func(error)) {
	defer fifo.Close()
	for c.Gate != nil && wake.Sleep(ctx, 10*time.Millisecond) { // a blocking open could not be cancelled
		w, err := os.OpenFile(fmt.Sprint("/proc/self/fd/", fifo.Fd()), os.O_WRONLY|unix.O_NONBLOCK, 0)
		if err == nil {
			abort(c.Gate(ctx))
			abort(w.Close())
			return
		} else if !errors.Is(err, unix.ENXIO) {
			abort(err)
		}
	}
}

// input reports the errors of a reader.
type input struct {
	from   io.Reader
	failed func(error)
}

// Read implements io.Reader.
func (i input) Read(p []byte) (int, error) {
	n, err := i.from.Read(p)
	if err != io.EOF { //nolint:errorlint // only io.EOF itself is the end
		i.failed(err)
	}
	return n, err
}

// ends stores the beginning and the end of a text.
type ends struct {
	text, line []byte
	filter     func(string) string
}

// Write implements io.Writer.
func (e *ends) Write(p []byte) (int, error) {
	const each, maxLine = 400, 16 << 10
	for part := range bytes.Lines(p) {
		if e.line = append(e.line, part...); part[len(part)-1] != '\n' && len(e.line) < maxLine {
			continue
		} else if e.filter != nil {
			e.line = []byte(e.filter(string(e.line)))
		}
		if e.text, e.line = append(e.text, e.line...), nil; len(e.text) > 2*each {
			e.text = slices.Concat(e.text[:each], []byte(" ... "), e.text[len(e.text)-each:])
		}
	}
	return len(p), nil
}

// String implements fmt.Stringer.
func (e *ends) String() string {
	return strings.ToValidUTF8(fmt.Sprintf("%s%.400s", e.text, e.line), "?")
}
