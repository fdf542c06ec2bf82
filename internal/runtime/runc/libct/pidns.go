//go:build cgo && seccomp

package libct

import (
	"fmt"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// pinPIDNS replaces l.PIDNS, which is /proc/PID/ns/pid, by a path that names the same namespace until podrun exits. It
// fails unless the process belongs to the pod: the kernel reuses the ID of a process that has ended.
func pinPIDNS(l *shim.Launch) error {
	if l.PIDNS == "" || l.HostPID {
		return nil
	}
	ended := shim.Errorf(shim.KindNotRunning, "the process whose namespace the container joins has ended")
	// The open directory stays with its process, even if the ID is reused.
	process, err := unix.Open(strings.TrimSuffix(l.PIDNS, "/ns/pid"), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("%w: %w", ended, err)
	}
	defer unix.Close(process)
	groups, err := os.ReadFile(fmt.Sprintf("/proc/self/fd/%d/cgroup", process))
	if err != nil {
		return fmt.Errorf("%w: %w", ended, err)
	}
	if !strings.Contains(string(groups), "/"+path.Base(path.Dir(l.Cgroup))+"/") {
		return ended
	}
	ns, err := unix.Openat(process, "ns/pid", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("%w: %w", ended, err)
	}
	l.PIDNS = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), ns)
	return nil
}
