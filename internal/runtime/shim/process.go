package shim

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

// Process identifies a process uniquely. A pid alone does not, because the kernel reuses it.
type Process struct {
	PID int `json:"pid"`
	// Start is its start time, in clock ticks since the boot identified by BootID.
	Start  uint64 `json:"start"`
	BootID string `json:"bootID"`
}

// FindProcess returns the process that currently has the pid.
func FindProcess(pid int) (Process, error) {
	start, err := startTime(pid)
	if err != nil {
		return Process{}, err
	}
	boot, err := BootID()
	return Process{PID: pid, Start: start, BootID: boot}, err
}

// KillChildren kills the children of a process. It ignores errors, because processes may end at any time.
func KillChildren(parent int) {
	line := "\nPPid:\t" + strconv.Itoa(parent) + "\n"
	all, _ := os.ReadDir("/proc")
	for _, e := range all {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if status, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status"); strings.Contains(string(status), line) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// BootID returns the kernel's identifier of the current boot.
func BootID() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b)), err
}

// Kill kills the process and waits for it to end, for at most the given time. It is no error if the
// process has already ended, even if its pid has been reused.
func (p Process) Kill(within time.Duration) error {
	if boot, err := BootID(); err != nil || boot != p.BootID || p.PID <= 0 {
		return err
	}
	fd, err := pidfdOpen(p.PID)
	if errors.Is(err, syscall.ESRCH) {
		return nil
	} else if err != nil {
		return err
	}
	defer syscall.Close(fd)
	// The pidfd pins the process, so a matching start time proves that the pid was not reused.
	if start, err := startTime(p.PID); err != nil || start != p.Start {
		return nil
	}
	if err := pidfdKill(fd); err != nil && !errors.Is(err, syscall.ESRCH) {
		return err
	}
	ended, err := pollIn(fd, within)
	if err == nil && !ended {
		err = fmt.Errorf("process %d did not exit after SIGKILL", p.PID)
	}
	return err
}

// startTime returns field 22 of /proc/PID/stat. It returns an error for a zombie.
func startTime(pid int) (uint64, error) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return 0, err
	}
	// The name in parentheses may contain any characters.
	fields := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:])
	if len(fields) < 20 {
		return 0, fmt.Errorf("process %d has a malformed stat", pid)
	}
	if s := string(fields[0]); s == "Z" || s == "X" {
		return 0, fmt.Errorf("process %d: %w", pid, os.ErrProcessDone)
	}
	return strconv.ParseUint(string(fields[19]), 10, 64)
}

// System calls that package syscall does not define. Their numbers are the same on all
// architectures.
const (
	sysPidfdSendSignal = 424
	sysPidfdOpen       = 434
)

func pidfdOpen(pid int) (int, error) {
	fd, _, errno := syscall.Syscall(sysPidfdOpen, uintptr(pid), 0, 0)
	if errno != 0 {
		return -1, errno
	}
	return int(fd), nil
}

func pidfdKill(fd int) error {
	_, _, errno := syscall.Syscall6(sysPidfdSendSignal, uintptr(fd), uintptr(syscall.SIGKILL), 0, 0, 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}

// pollIn reports whether fd became readable within the given time. A pidfd becomes readable when
// its process has ended.
func pollIn(fd int, within time.Duration) (bool, error) {
	deadline := time.Now().Add(within)
	for {
		p := struct {
			fd              int32
			events, revents int16
		}{fd: int32(fd), events: 1}
		ts := syscall.NsecToTimespec(max(int64(time.Until(deadline)), 0))
		n, _, errno := syscall.Syscall6(syscall.SYS_PPOLL,
			uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&ts)), 0, 0, 0)
		if errno == syscall.EINTR {
			continue
		}
		if errno != 0 {
			return false, errno
		}
		return n > 0, nil
	}
}
