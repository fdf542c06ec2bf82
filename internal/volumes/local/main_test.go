package local

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
)

// TestMain runs the tests in a mount namespace of their own. A container or testbed that other tests start
// meanwhile would get a copy of the machine's mounts, and keep a volume mounted that a test has released.
func TestMain(m *testing.M) {
	const marker = "WHERRY_TEST_OWN_MOUNTS"
	if os.Getenv(killedVariable) != "" {
		fmt.Fprintln(os.Stderr, cloneUntilKilled())
		os.Exit(1)
	}
	if os.Geteuid() != 0 || os.Getenv(marker) != "" {
		os.Exit(m.Run())
	}
	runtime.LockOSThread() // Pdeathsig follows the thread
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), marker+"=1"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "run the tests in a new mount namespace:", err)
		os.Exit(1)
	}
}
