package main

import (
	"os"
	"slices"
	"strings"
	"time"
)

// enter freezes the tracers of c: the containers that have CAP_SYS_PTRACE and see the processes of c.
// Call enter before podrun starts a program in c, and leave afterwards. Until the program is
// executed, podrun is in the process namespace with all capabilities and, for a new container, with
// access to the host's root; a tracer could use both. starts means that c is starting and will be a
// tracer itself.
func (s *server) enter(c *container, starts bool) (leave func(), err error) {
	s.entering.RLock()
	if !starts && len(s.tracersOf(c)) == 0 {
		return s.entering.RUnlock, nil
	}
	s.entering.RUnlock()
	s.entering.Lock()
	s.holding = true
	leave = func() {
		s.holding = false
		s.entering.Unlock()
	}
	for _, o := range s.tracersOf(c) {
		release, err := s.pod.Cgroups.Hold(o.cgroup)
		next := leave
		leave = func() { release(); next() }
		if err != nil && slices.Contains(s.tracersOf(c), o) { // otherwise it has just ended
			leave()
			return nil, err
		}
	}
	return leave, nil
}

// tracersOf returns the running containers that may trace the processes of c.
func (s *server) tracersOf(c *container) []*container {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []*container
	for _, o := range s.containers {
		if o.tracer && o.exit == nil && o.pidns == c.pidns {
			found = append(found, o)
		}
	}
	return found
}

// copyCommand begins the command lines of package filecopy, which podshim may not import.
const copyCommand = "/proc/self/exe\x00copy"

// awaitProgram waits until a process that podrun started has executed its program. Until then it
// still has open files of podrun, among them an unmasked /proc.
func awaitProgram(pid int, podrun os.FileInfo) {
	for end := time.Now().Add(stopTimeout); time.Now().Before(end); time.Sleep(100 * time.Microsecond) {
		// libcontainer executes a sealed copy of podrun, which has the same size.
		if exe, err := os.Stat("/proc/" + itoa(pid) + "/exe"); err != nil || exe.Size() != podrun.Size() {
			return
		}
		// The program of package filecopy is podrun again.
		line, err := os.ReadFile("/proc/" + itoa(pid) + "/cmdline")
		if err == nil && strings.HasPrefix(string(line), copyCommand) {
			return
		}
	}
}
