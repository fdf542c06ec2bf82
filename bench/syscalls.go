package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// countSystemCalls calls work, and returns the number of system calls on the host meanwhile. If the kernel cannot count them, it
// prints the reason and returns 0.
func (s *system) countSystemCalls(ctx context.Context, work func()) (sum int64) {
	counters, err := s.openCounters(ctx)
	for _, c := range counters {
		defer c.Close()
	}
	work()
	if err != nil {
		fmt.Fprintln(os.Stderr, "system calls are not counted:", err)
		return 0
	}
	for _, c := range counters {
		var n int64
		s.check(binary.Read(c, binary.NativeEndian, &n))
		sum += n
	}
	return sum
}

// openCounters opens a counter for each processor; see perf_event_open(2). The caller closes them, also after an error.
func (s *system) openCounters(ctx context.Context) (counters []*os.File, err error) {
	out, err := s.bed.Exec(ctx, s.host, "unshare", "--mount", "sh", "-ec",
		"mount -t tracefs tracefs /run; cat /run/events/raw_syscalls/sys_enter/id")
	if err != nil {
		return nil, err
	}
	event := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Size: uint32(unsafe.Sizeof(unix.PerfEventAttr{}))}
	if _, err := fmt.Sscan(out, &event.Config); err != nil {
		return nil, fmt.Errorf("read the tracepoint's ID: %w", err)
	}
	var cgroup *os.File
	for _, hierarchy := range []string{"perf_event", "unified", "."} { // cgroup v1, hybrid, v2
		if cgroup, err = s.bed.Open(s.host, "/sys/fs/cgroup/"+hierarchy); err == nil {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	defer cgroup.Close()
	for cpu := range runtime.NumCPU() {
		fd, err := unix.PerfEventOpen(&event, int(cgroup.Fd()), cpu, -1, unix.PERF_FLAG_PID_CGROUP|unix.PERF_FLAG_FD_CLOEXEC)
		if err != nil {
			return counters, os.NewSyscallError("perf_event_open", err)
		}
		counters = append(counters, os.NewFile(uintptr(fd), "counter"))
	}
	return counters, nil
}
