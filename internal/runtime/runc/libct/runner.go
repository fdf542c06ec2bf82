//go:build cgo && seccomp

package libct

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/opencontainers/runc/libcontainer"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// serve is the main function of a runner, which runs noded's execs one after the other, in any pod, and is the parent of their
// programs. It returns when noded closes the socket, and after any failure: the next exec then gets a clean process.
func serve() error {
	unix.CloseOnExec(shim.JobFD)
	socket := os.NewFile(shim.JobFD, "jobs")
	score, err := os.ReadFile(oomScoreFile)
	if err != nil {
		return err
	}
	namespaces, err := openPodNamespaces("/proc/thread-self")
	if err != nil {
		return err
	}
	null, err := unix.Open(os.DevNull, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	reset := func() error {
		return errors.Join(useStreams(null, null, null), enter(namespaces), os.WriteFile(oomScoreFile, score, 0))
	}
	for {
		if err := serveJob(socket, reset); err != nil {
			return err
		}
		// With CLONE_PARENT a program can give children to this process. Leave them to the host's init: a container cannot end
		// before its processes are reaped.
		if unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WALL, nil) != unix.ECHILD {
			return errors.New("the program has left children")
		}
	}
}

// serveJob runs one exec to its end. reset undoes the changes to this process that the program has to inherit.
func serveJob(socket *os.File, reset func() error) error {
	var l shim.Launch
	streams, err := shim.ReceiveJob(socket, &l, 3)
	if err != nil {
		return err
	}
	if l.Format != shim.Format || l.Op != shim.OpExec || l.Result == nil {
		return errors.New("the job is no exec of this release")
	}
	if err := errors.Join(useStreams(streams...), closeAll(streams)); err != nil {
		return err
	}
	if err := shim.ConfirmJob(socket); err != nil {
		return err
	}
	conn := shim.NewConn(socket)
	stop := watchStart()
	out, p, err := executeInPod(&l)
	stop()
	if err != nil {
		return errors.Join(err, conn.WriteJSON(shim.FrameMessage, shim.Launched{Format: shim.Format, Error: shim.AsError(err)}))
	}
	if process, err := shim.FindProcess(out.PID); err == nil {
		out.Process = &process
	}
	if err = errors.Join(reset(), conn.WriteJSON(shim.FrameMessage, out)); err == nil {
		err = awaitEnd(out.PID)
	}
	if err != nil { // the program has not been reaped, so the ID is still its own
		_ = unix.Kill(-out.PID, unix.SIGKILL)
		_ = unix.Kill(out.PID, unix.SIGKILL)
	}
	state, werr := p.Wait()
	if state == nil {
		return errors.Join(err, werr)
	}
	return errors.Join(err, conn.WriteJSON(shim.FrameMessage, shim.ExitOf(state.Sys().(syscall.WaitStatus))))
}

// watchStart kills the children of this process if noded gives up the exec before stop is called. A container can stop a
// process that is being started, which has all capabilities, to keep it for a tracer that starts later.
func watchStart() (stop func()) {
	done := make(chan struct{})
	go func() {
		for tick := time.Tick(250 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			if n, _ := unix.Poll([]unix.PollFd{{Fd: shim.JobFD, Events: unix.POLLRDHUP}}, 0); n > 0 {
				shim.KillChildren(os.Getpid())
			}
		}
	}()
	return func() { close(done) }
}

// executeInPod is execute for a podrun that has not inherited the pod's UTS and IPC namespaces from the shim.
func executeInPod(l *shim.Launch) (*shim.Launched, *libcontainer.Process, error) {
	namespaces, err := openPodNamespaces(fmt.Sprint("/proc/", l.Result.PID)) // execute checks that the ID is still the container's
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH) {
		return nil, nil, errEnded()
	} else if err != nil {
		return nil, nil, err
	}
	if err := errors.Join(enter(namespaces), closeAll(namespaces)); err != nil {
		return nil, nil, err
	}
	return execute(l)
}

// openPodNamespaces opens the UTS and IPC namespaces of a process, given its directory in /proc.
func openPodNamespaces(process string) (fds []int, err error) {
	for _, kind := range []string{"uts", "ipc"} {
		fd, err := unix.Open(beneath.Join(process, "ns", kind), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open the %s namespace of %s: %w", kind, process, err), closeAll(fds))
		}
		fds = append(fds, fd)
	}
	return fds, nil
}

func enter(namespaces []int) (err error) {
	for _, fd := range namespaces {
		err = errors.Join(err, os.NewSyscallError("setns", unix.Setns(fd, 0)))
	}
	return err
}

// useStreams makes fds the standard streams of this process.
func useStreams(fds ...int) (err error) {
	for i, fd := range fds {
		err = errors.Join(err, os.NewSyscallError("dup3", unix.Dup3(fd, i, 0)))
	}
	return err
}

func closeAll(fds []int) (err error) {
	for _, fd := range fds {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}

// awaitEnd waits until a child has ended, without reaping it. It fails if noded closes the socket first.
func awaitEnd(pid int) error {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(pidfd)
	ready := []unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}, {Fd: shim.JobFD, Events: unix.POLLIN}}
	for err = unix.EINTR; err == unix.EINTR; {
		_, err = unix.Poll(ready, -1)
	}
	if err == nil && ready[0].Revents == 0 {
		err = errors.New("the caller has gone")
	}
	return err
}
