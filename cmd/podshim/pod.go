package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// prepare creates what the pod's containers share, except the UTS and IPC namespaces: noded started
// this process in new namespaces of these types.
func (s *server) prepare() error {
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, prSetChildSubreaper, 1, 0); errno != 0 {
		return fmt.Errorf("become child subreaper: %w", errno)
	}
	me, err := shim.FindProcess(os.Getpid())
	if err != nil {
		return err
	}
	if err := shim.WriteFile(shim.ProcessFile(s.pod.RunDir), me, false); err != nil {
		return err
	}
	if s.pod.Hostname != "" {
		if err := syscall.Sethostname([]byte(s.pod.Hostname)); err != nil {
			return fmt.Errorf("set host name %q: %w", s.pod.Hostname, err)
		}
	}
	shm := shim.ShmDir(s.pod.RunDir)
	if err := os.MkdirAll(shm, 0o755); err != nil {
		return err
	}
	opts := "mode=1777,size=" + strconv.FormatInt(s.pod.ShmSize, 10) + fmt.Sprintf(",uid=%d,gid=%[1]d", s.pod.FirstID)
	if err := syscall.Mount("shm", shm, "tmpfs", syscall.MS_NOSUID|syscall.MS_NODEV|syscall.MS_NOEXEC, opts); err != nil {
		return fmt.Errorf("mount %s: %w", shm, err)
	}
	if err := s.setSysctls(); err != nil {
		return err
	}
	if s.pod.SharePID {
		return s.startPause()
	}
	return nil
}

const prSetChildSubreaper = 36

// setSysctls sets the pod's sysctls. The thread that enters the pod's network namespace must not end: a podrun that it
// has started would be killed.
func (s *server) setSysctls() error {
	if len(s.pod.Sysctls) == 0 {
		return nil
	}
	host, err := os.Open("/proc/self/ns/net")
	if err != nil {
		return err
	}
	defer host.Close()
	runtime.LockOSThread()
	if err := enterNetNS(s.pod.NetNS); err != nil {
		return err
	}
	for name, value := range s.pod.Sysctls {
		path := filepath.Join("/proc/sys", strings.ReplaceAll(name, ".", "/"))
		if err := os.WriteFile(path, []byte(value), 0); err != nil {
			return fmt.Errorf("set sysctl %s to %q: %w", name, value, err)
		}
	}
	if err := enterNetNS("/proc/self/fd/" + itoa(int(host.Fd()))); err != nil {
		return err
	}
	runtime.UnlockOSThread() // not after an error: then the shim starts no container
	return nil
}

// enterNetNS moves the calling thread into the network namespace at path. It does nothing if path
// is empty.
func enterNetNS(path string) error {
	if path == "" {
		return nil
	}
	ns, err := os.Open(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	if _, _, errno := syscall.RawSyscall(sysSetns, ns.Fd(), syscall.CLONE_NEWNET, 0); errno != 0 {
		return fmt.Errorf("enter network namespace %s: %w", path, errno)
	}
	return nil
}

// cleanUp reverses prepare. noded removes the rest of the pod.
func (s *server) cleanUp() error {
	if s.pause > 0 {
		s.reaper.kill(s.pause, syscall.SIGKILL)
		select {
		case <-s.pauseEnded:
		case <-time.After(stopTimeout):
		}
	}
	for _, dir := range []string{shim.ShmDir(s.pod.RunDir), s.pod.SharedProc()} { // "" does not exist
		if err := syscall.Unmount(dir, mntDetach); err != nil && err != syscall.EINVAL && err != syscall.ENOENT {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	return nil
}

const (
	mntDetach   = 2
	stopTimeout = 10 * time.Second
)
