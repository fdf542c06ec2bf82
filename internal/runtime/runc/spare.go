package runc

import (
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// helper is a child process that waits for jobs; see shim.SendJob. It exits when its socket is closed, and so with noded.
type helper struct {
	socket  *os.File
	process shim.Process
}

// startHelper starts a helper through start, which gets the helper's files and returns its process ID.
func startHelper(start func(files []uintptr) (int, error)) (*helper, error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	defer syscall.Close(pair[1])
	files := make([]uintptr, shim.JobFD, shim.JobFD+1)
	for i := range files {
		files[i] = null.Fd()
	}
	h := &helper{}
	pid, err := start(append(files, uintptr(pair[1])))
	if err == nil {
		h.process, err = shim.FindProcess(pid)
	}
	if err == nil {
		err = syscall.SetNonblock(pair[0], true)
	}
	if err != nil {
		syscall.Close(pair[0])
		return nil, err
	}
	h.socket = os.NewFile(uintptr(pair[0]), "jobs")
	return h, nil
}

// give gives the helper a job. After an error the helper has ended without doing the job.
func (h *helper) give(message any, files ...*os.File) error {
	// Kill a slow helper before giving up on it: its confirmation either has arrived by then, or never will.
	defer time.AfterFunc(answerTimeout, func() { _ = h.process.Kill(0) }).Stop()
	_ = h.socket.SetDeadline(time.Now().Add(answerTimeout + killTimeout)) // fails only if the socket is closed
	err := shim.SendJob(h.socket, message, files...)
	_ = h.socket.SetDeadline(time.Time{})
	if err != nil {
		h.kill()
	}
	return err
}

// kill ends a helper that may not react to its socket, and the processes that it is starting.
func (h *helper) kill() {
	if now, err := shim.FindProcess(h.process.PID); err == nil && now == h.process {
		shim.KillChildren(now.PID)
	}
	h.socket.Close()
	_ = h.process.Kill(killTimeout) // if that fails, the helper exits when it finds the socket closed
}

// spare keeps one idle helper for a limited time, so that an idle node has none.
type spare struct {
	life time.Duration

	mu     sync.Mutex
	idle   *helper
	expiry *time.Timer
	closed bool
}

// take removes the helper and returns it, or nil.
func (s *spare) take() *helper {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.idle
	s.idle = nil
	if h != nil {
		s.expiry.Stop()
	}
	return h
}

// put keeps h, or ends it if there is a helper already.
func (s *spare) put(h *helper) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.idle != nil || s.closed {
		h.socket.Close()
		return
	}
	s.idle = h
	s.expiry = time.AfterFunc(s.life, s.drop)
}

func (s *spare) drop() {
	if h := s.take(); h != nil {
		h.socket.Close()
	}
}

// close ends the helper, and all that are put later.
func (s *spare) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.drop()
}
