package main

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// container is one container of the pod, from its start until its removal.
type container struct {
	id      string
	dir     string
	cgroup  string
	ownPIDs bool
	once    bool // StdinOnce

	log     *shim.Log
	journal *shim.Journal // may be nil
	sources []*shim.Output
	out     fanout
	owner   *owner // nil without AwaitAttach
	pumps   sync.WaitGroup
	console *os.File // the terminal's other end, or nil
	stdinMu sync.Mutex
	stdin   *os.File // the write end of its input, or nil

	done    chan struct{} // closed when exit is set
	cleaned chan struct{} // closed when its kernel resources are released

	// Guarded by the server's lock.
	pid    int // 0 while it is being started
	exit   *shim.Exit
	seq    int    // the value of the server's seq at its last change
	pidns  string // its process namespace, once it has one
	tracer bool   // it is running and may trace other processes
}

// create starts a container and returns its record, which is also on disk.
func (s *server) create(req *shim.Request) (*shim.Record, error) {
	if req.Create == nil || req.Container == "" {
		return nil, shim.Errorf(shim.KindInvalid, "the create request names no container")
	}
	cr := req.Create
	c := &container{
		id: req.Container, dir: cr.Launch.Dir, cgroup: cr.Launch.Cgroup, ownPIDs: cr.OwnPIDs, once: cr.StdinOnce,
		pidns: cr.Launch.PIDNS, done: make(chan struct{}), cleaned: make(chan struct{}),
	}
	if cr.AwaitAttach {
		c.owner = newOwner()
	}
	leave, err := s.enter(c, cr.Tracer)
	if err != nil {
		return nil, err
	}
	defer leave()
	s.mu.Lock()
	switch {
	case s.stopping:
		s.mu.Unlock()
		return nil, shim.Errorf(shim.KindInvalid, "the pod is being stopped")
	case s.containers[c.id] != nil:
		s.mu.Unlock()
		return nil, shim.Errorf(shim.KindExists, "container %q already exists", c.id)
	}
	s.containers[c.id] = c
	s.mu.Unlock()

	rec, ended, err := s.start(c, cr)
	if err != nil {
		if c.owner != nil {
			c.owner.hurry()
		}
		c.closeLog()
		s.cleanContainer(c)
		s.mu.Lock()
		delete(s.containers, c.id)
		s.changedLocked(c)
		s.mu.Unlock()
		return nil, err
	}
	s.mu.Lock()
	c.pid = rec.Launched.PID
	c.tracer = cr.Tracer
	if c.ownPIDs {
		c.pidns = pidnsOf(c.pid)
	}
	s.changedLocked(c)
	stopping := s.stopping
	s.mu.Unlock()
	go s.await(c, ended)
	if c.owner != nil {
		s.awaitOwner(c)
	}
	if stopping {
		_ = s.signal(c, syscall.SIGKILL)
	}
	return rec, nil
}

// start runs podrun and takes over the streams of the container's program.
func (s *server) start(c *container, cr *shim.Create) (*shim.Record, <-chan syscall.WaitStatus, error) {
	if err := s.pinDevices(cr.Devices); err != nil {
		return nil, nil, err
	}
	if cr.LogPath != "" {
		log, err := shim.OpenLog(cr.LogPath, cr.LogMaxSize, cr.LogMaxFiles)
		if err != nil {
			return nil, nil, err
		}
		c.log = log
	}
	if len(cr.Journal) > 0 {
		journal, err := shim.OpenJournal(shim.JournalSocket, cr.Journal)
		if err != nil {
			return nil, nil, err
		}
		c.journal = journal
	}
	cr.Launch.Op = shim.OpCreate
	run, err := s.launch(&cr.Launch, cr.TTY, cr.Stdin, nil)
	if err != nil {
		return nil, nil, err
	}
	if run.console != nil {
		c.console = run.console
		if cr.Stdin {
			c.stdin = run.console
		}
		c.pump(run.console, shim.Stdout)
	} else {
		c.stdin = run.stdin
		c.pump(run.stdout, shim.Stdout)
		c.pump(run.stderr, shim.Stderr)
	}
	rec := &shim.Record{ID: c.id, StartedAt: time.Now(), Create: *cr, Launched: run.launched}
	if err := shim.WriteRecord(c.dir, *rec); err != nil {
		// The program runs, but after a restart noded could not find it.
		s.reaper.kill(run.launched.PID, syscall.SIGKILL)
		<-run.ended
		return nil, nil, err
	}
	return rec, run.ended, nil
}

// await waits for a container's end and records it.
func (s *server) await(c *container, ended <-chan syscall.WaitStatus) {
	ws := <-ended
	exit := shim.ExitOf(ws)
	if !c.ownPIDs {
		// In a shared process namespace the kernel does not kill the container's other processes
		// when its main process ends, so kill its cgroup.
		_ = s.pod.Cgroups.Kill(c.cgroup, stopTimeout)
	}
	if exit.Code != 0 && s.pod.Cgroups.OOMKills(c.cgroup) > 0 {
		exit.OOMKilled = true
	}
	c.drain()
	if c.owner != nil {
		c.owner.finish(exit)
	}
	if err := shim.WriteExit(c.dir, exit); err != nil {
		// The exit is still reported on the socket; it would be lost only if this process died.
		os.Stderr.WriteString("podshim: " + err.Error() + "\n")
	}
	s.mu.Lock()
	c.exit = &exit
	close(c.done)
	s.changedLocked(c)
	s.mu.Unlock()
	s.cleanContainer(c)
	close(c.cleaned)
}

// cleanContainer removes a container's cgroup and libcontainer's state, and trims its record.
func (s *server) cleanContainer(c *container) {
	err := s.pod.Cgroups.Kill(c.cgroup, stopTimeout)
	err = errors.Join(err, s.pod.Cgroups.Remove(c.cgroup))
	err = errors.Join(err, os.RemoveAll(filepath.Join(shim.StateRoot(s.pod.RunDir), shim.StateID(s.pod.ID, c.id))))
	err = errors.Join(err, shim.TrimRecord(c.dir))
	if err != nil { // noded retries when it removes the pod
		os.Stderr.WriteString("podshim: clean up container " + c.id + ": " + err.Error() + "\n")
	}
}

// signal sends a signal to a container's process 1, or SIGKILL to all its processes.
func (s *server) signal(c *container, sig syscall.Signal) error {
	if sig == syscall.SIGKILL && c.owner != nil {
		defer c.owner.hurry() // also if the program has ended, and its output still waits
	}
	if !s.reaper.kill(c.pid, sig) {
		return shim.Errorf(shim.KindNotRunning, "container %q is not running", c.id)
	}
	// If the container has its own process namespace, the kernel kills its other processes;
	// otherwise await does so after process 1 has ended.
	return nil
}

// remove kills a container if it still runs, and forgets it.
func (s *server) remove(c *container) error {
	_ = s.signal(c, syscall.SIGKILL) // it may have ended
	select {
	case <-c.cleaned:
	case <-time.After(stopTimeout):
		return shim.Errorf(shim.KindInternal, "container %q (process %d) did not exit after SIGKILL", c.id, c.pid)
	}
	s.mu.Lock()
	delete(s.containers, c.id)
	s.mu.Unlock()
	return nil
}

func (s *server) pidNS() string {
	if s.pause == 0 {
		return ""
	}
	return pidnsOf(s.pause)
}

func pidnsOf(pid int) string { return "/proc/" + itoa(pid) + "/ns/pid" }
