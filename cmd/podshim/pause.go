package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"unsafe"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Process 1 of a shared process namespace is visible to all containers of the pod, and a
// container with CAP_SYS_PTRACE can read and even control it. Therefore it has an empty root, no
// file descriptors, no privileges, and a filter that allows it only to sleep. It is not a Go
// program, which would need more memory in every pod and whose executable is a file of the host,
// but a few instructions in an unnamed file.
const (
	pauseArg  = "pause"  // makes this program become process 1
	pauseName = "/pause" // what ps shows, as in Kubernetes
	pauseID   = 65535    // its user and group, as in Kubernetes
)

// startPause starts process 1 and returns when it no longer has access to the host.
func (s *server) startPause() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	pid, ended, err := s.reaper.start("/proc/self/exe", []string{"podshim", pauseArg, s.pod.Dir}, &syscall.ProcAttr{
		Dir: "/",
		// The thread must not be interrupted between installing its filter and executing the
		// program.
		Env:   []string{"GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1"},
		Files: []uintptr{0, 1, 2, w.Fd()},
		Sys:   &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL},
	})
	w.Close()
	if err != nil {
		return fmt.Errorf("start the pod's process 1: %w", err)
	}
	// The pipe closes when the program is executed or the process has ended. Only in the latter
	// case does the process have no executable.
	_, _ = r.Read(make([]byte, 1))
	if _, err := os.Readlink("/proc/" + itoa(pid) + "/exe"); err != nil {
		return errors.New("the pod's process 1 did not start")
	}
	s.pause = pid
	s.pauseEnded = make(chan struct{})
	go s.awaitPause(ended)
	return nil
}

// awaitPause ends the shim when process 1 ends unexpectedly: the kernel has then killed all
// containers and lets no other process into the namespace, so noded has to recreate the pod.
func (s *server) awaitPause(ended <-chan syscall.WaitStatus) {
	ws := <-ended
	close(s.pauseEnded)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stopping {
		fmt.Fprintln(os.Stderr, "podshim: the pod's process 1 exited:", endText(ws))
		os.Exit(1)
	}
}

// becomePause turns this process into process 1 of the pod in
// podDir. It returns only on failure.
func becomePause(podDir string) error {
	// Namespaces, credentials and the filter belong to the thread.
	runtime.LockOSThread()
	pod, err := shim.ReadPod(podDir)
	if err != nil {
		return err
	}
	// The kernel reaps the children of a process that ignores SIGCHLD.
	signal.Ignore(syscall.SIGCHLD)
	if err := joinPod(pod); err != nil {
		return err
	}
	if err := shareProc(pod.SharedProc()); err != nil {
		return err
	}
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	for _, entry := range open {
		if fd, err := strconv.Atoi(entry.Name()); err == nil {
			syscall.CloseOnExec(fd)
		}
	}
	program, err := leaveHost(pod.RunDir)
	if err != nil {
		return err
	}
	if err := dropPrivileges(); err != nil {
		return err
	}
	return execute(program)
}

// joinPod enters the pod's network namespace and a cgroup of the pod, which becomes the root of a
// new cgroup namespace.
func joinPod(pod shim.Pod) error {
	if err := enterNetNS(pod.NetNS); err != nil {
		return err
	}
	group := path.Join(pod.Cgroup, pauseArg)
	if err := pod.Cgroups.Create(group); err != nil {
		return err
	}
	if err := pod.Cgroups.Join(group, 0); err != nil { // 0 is the writer itself
		return err
	}
	return os.NewSyscallError("unshare", syscall.Unshare(syscall.CLONE_NEWCGROUP))
}

// shareProc mounts the /proc of this process's namespace at dir, on the host. It does nothing if dir is empty.
func shareProc(dir string) error {
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.NewSyscallError("mount proc", syscall.Mount("proc", dir, "proc", syscall.MS_NOSUID|syscall.MS_NODEV|syscall.MS_NOEXEC, ""))
}

// leaveHost mounts an empty file system at dir in a new mount namespace, makes it the root of this thread, and returns a
// file descriptor of the pause program, an unnamed file in it.
func leaveHost(dir string) (program int, err error) {
	const flags = syscall.MS_NOSUID | syscall.MS_NODEV
	name := filepath.Join(dir, pauseName)
	syscall.Umask(0)
	steps := []struct {
		what string
		do   func() error
	}{
		{"create a mount namespace", func() error { return syscall.Unshare(syscall.CLONE_NEWNS) }},
		{"make the mounts private", func() error { return syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "") }},
		{"mount an empty root", func() error { return syscall.Mount("pause", dir, "tmpfs", flags, "mode=555,size=64k") }},
		// The program is not readable, so its process can be traced only with CAP_SYS_PTRACE.
		{"write the program", func() error { return os.WriteFile(name, pauseProgram(), 0o111) }},
		{"open the program", func() error {
			program, err = syscall.Open(name, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
			return err
		}},
		{"remove the program's name", func() error { return os.Remove(name) }},
		{"enter the root", func() error { return syscall.Chdir(dir) }},
		{"change the root", func() error { return syscall.PivotRoot(".", ".") }},
		{"unmount the host's root", func() error { return syscall.Unmount(".", mntDetach) }},
		{"enter the root", func() error { return syscall.Chdir("/") }},
		{"make the root read-only", func() error {
			return syscall.Mount("", "/", "", flags|syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, "")
		}},
	}
	for _, s := range steps {
		if err := s.do(); err != nil {
			return -1, fmt.Errorf("%s: %w", s.what, err)
		}
	}
	return program, nil
}

const (
	prSetPdeathsig  = 1
	prSetSeccomp    = 22
	prCapbsetDrop   = 24
	prSetNoNewPrivs = 38
)

func prctl(option, arg uintptr) syscall.Errno {
	_, _, errno := syscall.RawSyscall6(syscall.SYS_PRCTL, option, arg, 0, 0, 0, 0)
	return errno
}

// dropPrivileges gives up root and all capabilities irrevocably.
func dropPrivileges() error {
	for c := uintptr(0); ; c++ {
		if errno := prctl(prCapbsetDrop, c); errno == syscall.EINVAL {
			break // c is greater than the last capability
		} else if errno != 0 {
			return fmt.Errorf("drop capability %d: %w", c, errno)
		}
	}
	if err := syscall.Setgroups(nil); err != nil {
		return os.NewSyscallError("setgroups", err)
	}
	if err := syscall.Setresgid(pauseID, pauseID, pauseID); err != nil {
		return os.NewSyscallError("setresgid", err)
	}
	if err := syscall.Setresuid(pauseID, pauseID, pauseID); err != nil {
		return os.NewSyscallError("setresuid", err)
	}
	// Inheritable capabilities survive the change of user.
	header := struct{ version, pid uint32 }{version: 0x20080522}
	var none [2]struct{ effective, permitted, inheritable uint32 }
	_, _, errno := syscall.RawSyscall(syscall.SYS_CAPSET, uintptr(unsafe.Pointer(&header)), uintptr(unsafe.Pointer(&none)), 0)
	if errno != 0 {
		return os.NewSyscallError("capset", errno)
	}
	// The change of user has reset this setting.
	if errno := prctl(prSetPdeathsig, uintptr(syscall.SIGKILL)); errno != 0 {
		return os.NewSyscallError("prctl", errno)
	}
	if errno := prctl(prSetNoNewPrivs, 1); errno != 0 {
		return os.NewSyscallError("prctl", errno)
	}
	return nil
}

// execute executes the program with a filter that allows it only to sleep and to exit. The filter
// must also allow execveat, but afterwards there is no file to execute.
func execute(program int) error {
	const (
		load, equal, ret = syscall.BPF_LD | syscall.BPF_W | syscall.BPF_ABS, syscall.BPF_JMP | syscall.BPF_JEQ |
			syscall.BPF_K, syscall.BPF_RET | syscall.BPF_K
		allow, refuse = 0x7fff0000, 0x00050000 | uint32(syscall.EPERM)
		filterMode    = 2
		emptyPath     = 0x1000
	)
	filter := []syscall.SockFilter{
		{Code: load, K: 4}, // the architecture
		{Code: equal, K: auditArch, Jf: 4},
		{Code: load, K: 0}, // the system call
		{Code: equal, K: sysSleep, Jt: 3},
		{Code: equal, K: sysExecveat, Jt: 2},
		{Code: equal, K: syscall.SYS_EXIT_GROUP, Jt: 1},
		{Code: ret, K: refuse},
		{Code: ret, K: allow},
	}
	prog := syscall.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	name, err := syscall.BytePtrFromString(pauseName)
	if err != nil {
		return err
	}
	args := [2]*byte{name}
	env := [1]*byte{}
	path := [1]byte{}
	_, _, errno := syscall.RawSyscall6(syscall.SYS_PRCTL, prSetSeccomp, filterMode, uintptr(unsafe.Pointer(&prog)), 0, 0, 0)
	if errno != 0 {
		return os.NewSyscallError("prctl", errno)
	}
	// From here on the Go runtime no longer works.
	_, _, errno = syscall.RawSyscall6(sysExecveat, uintptr(program), uintptr(unsafe.Pointer(&path)),
		uintptr(unsafe.Pointer(&args)), uintptr(unsafe.Pointer(&env)), emptyPath, 0)
	_, _, _ = syscall.RawSyscall(syscall.SYS_EXIT_GROUP, uintptr(errno), 0, 0)
	return errno
}

// pauseProgram returns an ELF executable that only sleeps: a header, one segment with the whole
// file, and the instructions.
func pauseProgram() []byte {
	const address, start, size = 0x400000, 64 + 56, 64 + 56 + uint64(len(sleep))
	head := struct {
		Magic                                                                     [16]byte
		Kind, Machine                                                             uint16
		Version                                                                   uint32
		Entry, Segments, Sections                                                 uint64
		Flags                                                                     uint32
		HeadSize, SegmentSize, SegmentCount, SectionSize, SectionCount, NameIndex uint16

		Load, Access                                           uint32
		Offset, VAddr, Physical, FileSize, MemorySize, AlignTo uint64
	}{
		Magic: [16]byte{0x7f, 'E', 'L', 'F', 2, 1, 1}, Kind: 2, Machine: elfArch, Version: 1,
		Entry: address + start, Segments: 64, HeadSize: 64, SegmentSize: 56, SegmentCount: 1,
		Load: 1, Access: 5, VAddr: address, Physical: address, FileSize: size, MemorySize: size, AlignTo: 0x10000,
	}
	b, _ := binary.Append(nil, binary.LittleEndian, head) // a struct of numbers can be written
	return append(b, sleep...)
}
