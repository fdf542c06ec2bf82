package main

import (
	"encoding/json"
	"os"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// earlyLife is how long the early podrun waits for the pod's first container, whose image may be missing.
const earlyLife = 5 * time.Second

// awaitPod starts a podrun, and waits until noded assigns a pod to this spare shim. It returns the pod's directory and the
// listening socket. From then on the process looks as if noded had started it for the pod.
func (s *server) awaitPod(podrun string) (dir string, listener int, err error) {
	setName(shim.SpareName)
	syscall.CloseOnExec(shim.JobFD)
	socket := pollable(shim.JobFD)
	defer socket.Close()
	// Other shims start no podrun early: of many pods at once, all get their shims before any gets a container.
	early, _ := s.startPodrun(podrun, false, false) // after an error, launch tries again and reports it
	s.early.Store(early)
	for _, v := range []any{shim.Pod{}, shim.Request{}, shim.Response{}, shim.Process{}} {
		_, _ = json.Marshal(v) // package json analyses each type once
	}
	fds, err := shim.ReceiveJob(socket, &dir, 2)
	if err != nil {
		return "", 0, err
	}
	defer syscall.Close(fds[1])
	if err := syscall.Dup3(fds[1], 2, 0); err != nil {
		return "", 0, os.NewSyscallError("dup3", err)
	}
	time.AfterFunc(earlyLife, func() {
		if run := s.early.Swap(nil); run != nil {
			run.files.close()
		}
	})
	setName("podshim")
	// The strings of os.Args are the memory from which the kernel reads the command line.
	line := unsafe.Slice(unsafe.StringData(os.Args[0]), len(strings.Join(os.Args, " ")))
	clear(line[copy(line, "podshim\x00"+dir):])
	return dir, fds[0], shim.ConfirmJob(socket)
}

// setName sets the name that ps shows.
func setName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }
