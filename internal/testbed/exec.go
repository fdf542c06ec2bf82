package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Command is a program to run in a host's namespaces and cgroup. It is a child of this process, so
// terminal, signals and exit code work as usual.
type Command struct {
	Argv []string
	// Env is added to the host's few variables. The caller's environment is not passed on.
	Env []string
	// Dir is the working directory. If it does not exist in the host, /root is used.
	Dir            string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// ExitError reports that a command in a host failed.
type ExitError struct {
	Host   string
	Argv   []string
	Code   int // as in a shell: 128 + n after signal n
	Stderr string
}

// Error includes the end of the command's stderr.
func (e *ExitError) Error() string {
	msg := fmt.Sprintf("%s on %s: exit status %d", strings.Join(e.Argv, " "), e.Host, e.Code)
	if said := strings.TrimSpace(e.Stderr); said != "" {
		msg += ": " + said
	}
	return msg
}

// Exec runs a command in a host and returns its output. If the command fails, the error is an
// *ExitError with its stderr.
func (t *Testbed) Exec(ctx context.Context, host string, argv ...string) (string, error) {
	var out, errs bytes.Buffer
	err := t.Run(ctx, host, Command{Argv: argv, Stdout: &out, Stderr: &errs})
	if exit := (*ExitError)(nil); errors.As(err, &exit) {
		exit.Stderr = errs.String()
	}
	return out.String(), err
}

// Run runs a command in a host and waits for it to end, or kills it when ctx ends. A failed command
// gives an *ExitError; as in a shell, the code is 127 if the program does not exist.
func (t *Testbed) Run(ctx context.Context, host string, c Command) error {
	s, _, err := t.files.machine(host)
	if err != nil {
		return err
	}
	if len(c.Argv) == 0 {
		return errors.New("no command given: `wherry testbed exec HOST -- COMMAND…`")
	}
	p, err := t.files.readPower(host)
	if err != nil {
		return err
	}
	trees, err := hierarchies()
	if err != nil {
		return err
	}
	enter, done, err := entrance(p, trees)
	if err != nil {
		return t.files.offError(host)
	}
	defer done()
	cmd := exec.CommandContext(ctx, "/bin/false") // replaced by the path found within the host
	cmd.Args = c.Argv
	cmd.Env = hostEnv(s.searchPath(), c.Env...)
	cmd.Stdin = c.Stdin
	cmd.Stdout = c.Stdout
	cmd.Stderr = c.Stderr
	err = startIn(cmd, trees, t.files.hostCgroup(host)+"/"+execCgroup, func() (err error) {
		if err := enter(); err != nil {
			return err
		}
		cmd.Dir = c.Dir
		if info, err := os.Stat(c.Dir); err != nil || !info.IsDir() {
			cmd.Dir = "/root"
		}
		cmd.Path, err = lookPath(c.Argv[0], s.searchPath(), cmd.Dir)
		return err
	})
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		if c.Stderr == nil {
			c.Stderr = io.Discard
		}
		_, err = fmt.Fprintf(c.Stderr, "%s: command not found on %s\n", c.Argv[0], host)
		return errors.Join(&ExitError{Host: host, Argv: c.Argv, Code: 127}, err)
	}
	if err != nil {
		return fmt.Errorf("run %s on %s: %w", c.Argv[0], host, err)
	}
	err = cmd.Wait()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && ctx.Err() == nil {
		return &ExitError{Host: host, Argv: c.Argv, Code: exitCode(exit)}
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%s on %s: %w", strings.Join(c.Argv, " "), host, ctx.Err())
	}
	return err
}

func exitCode(e *exec.ExitError) int {
	if how, ok := e.Sys().(syscall.WaitStatus); ok && how.Signaled() {
		return 128 + int(how.Signal())
	}
	return e.ExitCode()
}

// entrance opens a running host. enter moves the calling thread into it permanently; a process
// forked afterwards is entirely in the host. (With nsdelegate, that process sees the machine's
// cgroup paths, because it must start in a cgroup that its own namespace would not let it join.)
func entrance(p power, trees []hierarchy) (enter func() error, done func(), err error) {
	fd, err := unix.PidfdOpen(p.Pid, 0)
	if err != nil {
		return nil, nil, err
	}
	if !alive(p) { // checked after the open, so that fd certainly refers to the host
		unix.Close(fd)
		return nil, nil, errors.New("the host is off")
	}
	kinds := unix.CLONE_NEWNS | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC | unix.CLONE_NEWNET | unix.CLONE_NEWPID
	if !slices.ContainsFunc(trees, func(h hierarchy) bool { return h.Delegating }) {
		kinds |= unix.CLONE_NEWCGROUP
	}
	enter = func() error {
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return err
		}
		return unix.Setns(fd, kinds)
	}
	return enter, func() { unix.Close(fd) }, nil
}

// lookPath finds a program as a shell would, in the mount namespace of the calling thread.
func lookPath(name, path, dir string) (string, error) {
	if strings.Contains(name, "/") {
		if !filepath.IsAbs(name) {
			name = filepath.Join(dir, name)
		}
		return name, nil
	}
	for d := range strings.SplitSeq(path, ":") {
		file := filepath.Join(d, name)
		if info, err := os.Stat(file); err == nil && !info.IsDir() && info.Mode()&0o111 != 0 {
			return file, nil
		}
	}
	return "", exec.ErrNotFound
}
