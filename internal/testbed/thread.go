package testbed

import (
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// onThread runs fn on an OS thread that is discarded afterwards, so fn may leave it in other
// namespaces and cgroups. It never uses the process's first thread, which cannot exit alone.
func onThread(fn func() error) error {
	done := make(chan error)
	var run func()
	run = func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			retried := make(chan struct{})
			go func() { run(); close(retried) }() // blocks this thread, so the next attempt gets another thread
			<-retried
			runtime.UnlockOSThread()
			return
		}
		done <- fn()
	}
	go run()
	return <-done
}

// startIn starts cmd in the cgroup rel of every hierarchy. before, if not nil, runs on the starting
// thread in that cgroup.
func startIn(cmd *exec.Cmd, trees []hierarchy, rel string, before func() error) error {
	return onThread(func() error {
		v2, err := joinThread(trees, rel)
		if err != nil {
			return err
		}
		if v2 != nil {
			defer v2.Close()
			if cmd.SysProcAttr == nil {
				cmd.SysProcAttr = &syscall.SysProcAttr{}
			}
			cmd.SysProcAttr.UseCgroupFD = true
			cmd.SysProcAttr.CgroupFD = int(v2.Fd())
		}
		if before != nil {
			if err := before(); err != nil {
				return err
			}
		}
		return cmd.Start()
	})
}
