package netns

import (
	"errors"
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"
)

// IDs is a range of the host's user and group IDs. A user namespace maps its IDs from 0 on to the range.
type IDs struct{ First, Count uint32 }

// enterOwned moves the calling thread, which must be locked, into a new network namespace that belongs to a new user
// namespace. The network namespace keeps the user namespace alive, and the ioctl NS_GET_USERNS opens it.
//
// Only a process with a single thread can create a user namespace. So a child creates both, and is killed before it runs
// its first instruction.
func enterOwned(ids IDs) error {
	mapping := []syscall.SysProcIDMap{{HostID: int(ids.First), Size: int(ids.Count)}}
	attr := &syscall.ProcAttr{Sys: &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNET, UidMappings: mapping, GidMappings: mapping, GidMappingsEnableSetgroups: true,
		Ptrace: true, Pdeathsig: unix.SIGKILL,
	}}
	pid := 0
	err := asUser(ids.First, func() (err error) {
		pid, err = syscall.ForkExec("/proc/self/exe", []string{"netns"}, attr)
		return err
	})
	if pid > 0 {
		defer kill(pid)
	}
	if err != nil {
		return fmt.Errorf("create a user namespace: %w", err)
	}
	ns, err := unix.Open(fmt.Sprintf("/proc/%d/ns/net", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the new network namespace: %w", err)
	}
	defer unix.Close(ns)
	return unix.Setns(ns, unix.CLONE_NEWNET)
}

// asUser runs fn with the effective user ID uid, but with root's capabilities and access to files. The kernel charges the
// inotify instances, processes and namespaces in a user namespace also to the user who created it: were that root, a pod
// could use up the limits of the node's daemons.
func asUser(uid uint32, fn func() error) (err error) {
	const keepCapabilities = 1 << 2 // SECBIT_NO_SETUID_FIXUP
	bits, err := unix.PrctlRetInt(unix.PR_GET_SECUREBITS, 0, 0, 0, 0)
	if err == nil {
		err = unix.Prctl(unix.PR_SET_SECUREBITS, uintptr(bits|keepCapabilities), 0, 0, 0)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, setEUID(0), unix.Prctl(unix.PR_SET_SECUREBITS, uintptr(bits), 0, 0, 0)) }()
	if err := setEUID(uid); err != nil {
		return err
	}
	if err := unix.Setfsuid(0); err != nil {
		return err
	}
	return fn()
}

// setEUID changes only the calling thread, unlike Go's own functions.
func setEUID(uid uint32) error {
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged); errno != 0 {
		return errno
	}
	return nil
}

// kill ends a traced child and reaps it.
func kill(pid int) {
	_ = unix.Kill(pid, unix.SIGKILL) // cannot fail for a child that has not been reaped
	for {
		var status unix.WaitStatus
		_, err := unix.Wait4(pid, &status, 0, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || !status.Stopped() { // a traced child can report a stop before its end
			return
		}
	}
}
