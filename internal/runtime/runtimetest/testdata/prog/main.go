// Command prog runs the Program of runtimetest in real containers. It has additional actions that
// only a real container supports.
package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/runtimetest"
)

func main() {
	in := make(chan os.Signal, 8)
	signal.Notify(in, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGHUP)
	out := make(chan syscall.Signal, 8)
	go func() {
		for s := range in {
			out <- s.(syscall.Signal)
		}
	}()
	if len(os.Args) > 1 {
		if code, ok := real(os.Args[1], os.Args[2:]); ok {
			os.Exit(code)
		}
	}
	os.Exit(runtimetest.Program(runtimetest.Proc(out)))
}

// real runs the actions that a fake runtime does not support.
func real(what string, args []string) (code int, ok bool) {
	switch what {
	case "read": // read FILE…
		for _, f := range args {
			b, err := os.ReadFile(f)
			if err != nil {
				fmt.Println(err)
				return 1, true
			}
			os.Stdout.Write(b)
		}
	case "list": // list DIR
		found, err := os.ReadDir(args[0])
		for _, f := range found {
			fmt.Println(f.Name())
		}
		if err != nil {
			fmt.Println(err)
		}
	case "link": // link FILE: where it points
		to, err := os.Readlink(args[0])
		if err != nil {
			to = err.Error()
		}
		fmt.Println(to)
	case "hunt": // hunt STOP: look for a process of podrun with accessible resources until the file STOP exists
		fmt.Println("hunting")
		for {
			if _, err := os.Stat(args[0]); err == nil {
				fmt.Println("found nothing")
				return 0, true
			}
			all, _ := filepath.Glob("/proc/[0-9]*")
			for _, p := range all {
				if exe, _ := os.Readlink(p + "/exe"); !strings.Contains(exe, "podrun") {
					continue
				}
				b, _ := os.ReadFile(p + "/status")
				_, rest, _ := strings.Cut(string(b), "CapPrm:\t")
				if caps, _ := strconv.ParseUint(rest[:min(len(rest), 16)], 16, 64); caps&(1<<21) != 0 {
					fmt.Println("found CAP_SYS_ADMIN at", p)
					return 1, true
				}
				files, _ := os.ReadDir(p + "/fd")
				for _, f := range files {
					if _, err := os.Stat(p + "/fd/" + f.Name() + "/sys"); err == nil {
						fmt.Println("found a way to /sys or /proc/sys at", p)
						return 1, true
					}
				}
			}
		}
	case "orphan": // leave a child without its parent and wait until it is reaped
		out, err := exec.Command(os.Args[0], "parent").Output()
		if err != nil {
			fmt.Println(err)
			return 1, true
		}
		for range 60_000 {
			if _, err := os.Stat("/proc/" + string(out)); err != nil {
				fmt.Println("reaped")
				return 0, true
			}
			time.Sleep(time.Millisecond)
		}
		fmt.Println("still there")
	case "parent": // exit before its child does
		child := exec.Command(os.Args[0], "exit", "0")
		if err := child.Start(); err != nil {
			return 1, true
		}
		fmt.Print(child.Process.Pid)
	case "sibling": // give a child to the parent of this process
		attr := &syscall.ProcAttr{Sys: &syscall.SysProcAttr{Cloneflags: syscall.CLONE_PARENT}}
		if _, err := syscall.ForkExec(os.Args[0], []string{os.Args[0], "exit", "0"}, attr); err != nil {
			fmt.Println(err)
			return 1, true
		}
	case "ambush": // stop the next process that appears
		if os.Getpid() != 1 {
			return 1, true
		}
		fmt.Println("waiting")
		for syscall.Kill(-1, syscall.SIGSTOP) != nil {
		}
		fmt.Println("stopped")
		time.Sleep(time.Hour)
	case "write": // write FILE TEXT
		if err := os.WriteFile(args[0], []byte(args[1]), 0o644); err != nil {
			fmt.Println(err)
			return 1, true
		}
	case "owner": // owner FILE…
		for _, f := range args {
			var st syscall.Stat_t
			if err := syscall.Stat(f, &st); err != nil {
				fmt.Println(err)
			}
			fmt.Printf("%d:%d\n", st.Uid, st.Gid)
		}
	case "remount": // remount DIR: make a mount writable
		fmt.Println(syscall.Mount("", args[0], "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_NODEV, ""))
	case "id":
		groups, _ := os.Getgroups()
		fmt.Println(os.Getuid(), os.Getgid(), groups)
	case "pid":
		fmt.Println(os.Getpid(), os.Getppid())
	case "status": // status FIELD: of this thread, since some threads of Go's runtime block signals
		b, _ := os.ReadFile("/proc/thread-self/status")
		for line := range strings.Lines(string(b)) {
			if v, ok := strings.CutPrefix(line, args[0]+":"); ok {
				fmt.Println(strings.TrimSpace(v))
			}
		}
	case "mount": // try a system call that the default filter refuses
		fmt.Println(syscall.Mount("tmpfs", "/tmp", "tmpfs", 0, ""))
	case "syscall": // a system call newer than any profile
		_, _, errno := syscall.Syscall(9999, 0, 0, 0)
		fmt.Println(errno)
	case "eat": // allocate memory until killed
		var all [][]byte
		for {
			b := make([]byte, 1<<20)
			for i := range b {
				b[i] = 1
			}
			all = append(all, b)
			_ = all
		}
	case "interfaces":
		all, _ := net.Interfaces()
		for _, i := range all {
			fmt.Println(i.Name)
		}
	case "tty":
		info, _ := os.Stdin.Stat()
		fmt.Println(info.Mode()&os.ModeCharDevice != 0)
	default:
		return 0, false
	}
	return 0, true
}
