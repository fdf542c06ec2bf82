package main

import (
	"errors"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
)

// spawner starts processes that the kernel kills when this process exits for any
// reason. The kernel ties this to the thread that started them, so a single thread
// starts all of them.
type spawner struct {
	ask  chan func()
	mu   sync.Mutex
	live map[*process]bool
}

// process is a process started by a spawner.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has exited
	err  error         // result of Wait
}

func newSpawner() *spawner {
	s := &spawner{ask: make(chan func()), live: map[*process]bool{}}
	go func() {
		runtime.LockOSThread()
		for f := range s.ask {
			f()
		}
	}()
	return s
}

// start starts a command and waits for its exit in the background.
func (s *spawner) start(cmd *exec.Cmd) (*process, error) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	failed := make(chan error)
	s.ask <- func() { failed <- cmd.Start() }
	if err := <-failed; err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, done: make(chan struct{})}
	s.mu.Lock()
	s.live[p] = true
	s.mu.Unlock()
	go func() {
		p.err = cmd.Wait()
		s.mu.Lock()
		delete(s.live, p)
		s.mu.Unlock()
		close(p.done)
	}()
	return p, nil
}

// close stops all processes that are still running.
func (s *spawner) close() error {
	s.mu.Lock()
	live := slices.Collect(maps.Keys(s.live))
	s.mu.Unlock()
	var err error
	for _, p := range live {
		err = errors.Join(err, p.kill())
	}
	close(s.ask)
	return err
}

// kill kills a process and waits until it has exited.
func (p *process) kill() error {
	err := p.cmd.Process.Kill()
	<-p.done
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}
