package main

import (
	"encoding/json"
	"errors"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// program is a program that podrun started, with the shim's ends of its streams.
type program struct {
	launched       shim.Launched
	ended          <-chan syscall.WaitStatus
	console        *os.File // replaces stdin, stdout and stderr
	stdin          *os.File // nil if it was not requested
	stdout, stderr *os.File
}

// podrun is a podrun that waits for its request.
type podrun struct {
	program
	pid             int
	wait            func() syscall.WaitStatus
	request, result *os.File
	socket          *os.File // on which the terminal arrives, or nil
	files           files    // all that the shim has open for it; closing them ends a podrun without a request
}

// startPodrun starts the program at path.
func (s *server) startPodrun(path string, tty, stdin bool) (_ *podrun, err error) {
	var run podrun
	var theirs files
	defer func() {
		theirs.close()
		if err != nil {
			run.files.close()
		}
	}()

	null, err := os.OpenFile("/dev/null", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	theirs = append(theirs, null)
	child := []uintptr{null.Fd(), null.Fd(), null.Fd(), 0, 0}
	// pipe creates a pipe and passes one end to podrun as fd.
	pipe := func(fd int, weRead bool) (*os.File, error) {
		var p [2]int
		if err := syscall.Pipe2(p[:], syscall.O_CLOEXEC); err != nil {
			return nil, os.NewSyscallError("pipe2", err)
		}
		our := p[0]
		their := p[1]
		if !weRead {
			our, their = their, our
		}
		theirs = append(theirs, os.NewFile(uintptr(their), "pipe"))
		child[fd] = uintptr(their)
		f := pollable(our)
		run.files = append(run.files, f)
		return f, nil
	}
	if run.request, err = pipe(3, false); err != nil {
		return nil, err
	}
	if run.result, err = pipe(4, true); err != nil {
		return nil, err
	}
	if tty {
		p, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
		if err != nil {
			return nil, os.NewSyscallError("socketpair", err)
		}
		run.socket = os.NewFile(uintptr(p[0]), "console")
		theirs = append(theirs, os.NewFile(uintptr(p[1]), "console"))
		run.files = append(run.files, run.socket)
		child = append(child, uintptr(p[1]))
	} else {
		if stdin {
			if run.stdin, err = pipe(0, false); err != nil {
				return nil, err
			}
		}
		if run.stdout, err = pipe(1, true); err != nil {
			return nil, err
		}
		if run.stderr, err = pipe(2, true); err != nil {
			return nil, err
		}
	}
	// An ordinary start needs no garbage collection. But the links of an image can cause any amount of garbage, and podrun is
	// outside the pod's limits.
	env := []string{"GOGC=off", "GOMEMLIMIT=24MiB", "GOMAXPROCS=2"}
	pid, exited, err := s.reaper.start(path, []string{"podrun"}, &syscall.ProcAttr{
		Dir:   "/",
		Env:   env,
		Files: child,
		Sys:   &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL},
	})
	if err != nil {
		return nil, err
	}
	run.pid = pid
	run.wait = sync.OnceValue(func() syscall.WaitStatus { return <-exited })
	return &run, nil
}

// takePodrun returns the early podrun if it is alive and has the right streams, or else a new podrun.
func (s *server) takePodrun(tty, stdin bool) (*podrun, error) {
	if run := s.early.Swap(nil); run != nil {
		if !tty && !stdin && !hungUp(run.request) {
			return run, nil
		}
		run.files.close()
	}
	return s.startPodrun(s.pod.Podrun, tty, stdin)
}

// launchTimeout limits the start of a program, which hangs if a process of the pod stops the new process. The limit is
// shorter than noded's, so that noded learns the cause.
const launchTimeout = 55 * time.Second

// launch makes a podrun start a program in a container and exit. Errors of podrun and of the
// program's start are of type *shim.Error. If abandoned is closed, the start ends as after launchTimeout.
func (s *server) launch(l *shim.Launch, tty, stdin bool, abandoned <-chan struct{}) (_ *program, err error) {
	l.Format = shim.Format
	run, err := s.takePodrun(tty, stdin)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			run.files.close()
			run.wait() // it may still be cleaning up
		}
	}()
	// An upgrade may replace podrun's file at any time. The process is waiting for its request.
	exe, err := os.Stat("/proc/" + itoa(run.pid) + "/exe")
	if err != nil && s.holding {
		return nil, err
	}
	b, err := json.Marshal(l)
	if err != nil {
		return nil, err
	}
	s.reaper.begin()
	defer s.reaper.end()
	deadline := time.Now().Add(launchTimeout)
	if err := errors.Join(run.request.SetDeadline(deadline), run.result.SetDeadline(deadline)); err != nil {
		return nil, err
	}
	returned := make(chan struct{})
	defer close(returned)
	go func() {
		select {
		case <-abandoned:
			_ = run.result.SetDeadline(time.Now()) // fails if the result has been read
		case <-returned:
		}
	}()
	_, werr := run.request.Write(b)
	run.request.Close()
	// Do not wait for podrun's exit, which takes a while. The program becomes a child of the shim even if it has ended by then.
	err = json.NewDecoder(run.result).Decode(&run.launched)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.abort(run)
		return nil, shim.Errorf(shim.KindInternal, "the program did not start within %v", launchTimeout)
	}
	run.result.Close()
	if err != nil {
		return nil, shim.Errorf(shim.KindInternal, "podrun exited (%s) without a result: %v", endText(run.wait()), errors.Join(werr, err))
	}
	if err := run.launched.Error; err != nil {
		return nil, err
	}
	pid := run.launched.PID
	run.ended = s.reaper.claim(pid)
	if s.holding {
		awaitProgram(pid, exe)
	}
	if tty {
		if run.console, err = receiveFile(run.socket); err != nil {
			s.reaper.kill(pid, syscall.SIGKILL)
			return nil, err
		}
		run.socket.Close()
	}
	return &run.program, nil
}

// abort kills a podrun and the program that it is starting.
func (s *server) abort(run *podrun) {
	if s.reaper.kill(run.pid, syscall.SIGSTOP) { // so that it starts no further child
		shim.KillChildren(run.pid)
		s.reaper.kill(run.pid, syscall.SIGKILL)
	}
	// podrun may have exited at the last moment. The program is then a child of the shim, and only the result names it.
	_ = run.result.SetDeadline(time.Now().Add(time.Second))
	if json.NewDecoder(run.result).Decode(&run.launched) == nil && run.launched.Error == nil {
		s.reaper.claim(run.launched.PID)
		s.reaper.killGroup(run.launched.PID, syscall.SIGKILL)
	}
}

func endText(ws syscall.WaitStatus) string {
	if ws.Signaled() {
		return ws.Signal().String()
	}
	return "exit code " + itoa(ws.ExitStatus())
}

// receiveFile receives the terminal's file descriptor from a socket.
func receiveFile(socket *os.File) (*os.File, error) {
	buf := make([]byte, 4096)
	oob := make([]byte, syscall.CmsgSpace(4))
	// podrun sends the descriptor before it starts the program, so the message has already arrived.
	_, n, _, _, err := syscall.Recvmsg(int(socket.Fd()), buf, oob, syscall.MSG_CMSG_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("recvmsg", err)
	}
	msgs, err := syscall.ParseSocketControlMessage(oob[:n])
	if err != nil || len(msgs) != 1 {
		return nil, errors.New("podrun sent no terminal")
	}
	fds, err := syscall.ParseUnixRights(&msgs[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.New("podrun sent no terminal")
	}
	return pollable(fds[0]), nil
}

// pollable returns a file whose operations wait in the runtime's poller and do not block a
// thread.
func pollable(fd int) *os.File {
	_ = syscall.SetNonblock(fd, true)
	return os.NewFile(uintptr(fd), "stream")
}

type files []*os.File

func (fs files) close() {
	for _, f := range fs {
		f.Close()
	}
}
