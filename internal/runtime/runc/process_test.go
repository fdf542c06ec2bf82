package runc

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestNamespaces(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	p := newPod(t, runtime.SandboxConfig{NetNS: ns.Path, Hostname: "box", Sysctls: map[string]string{
		"net.ipv4.ip_unprivileged_port_start": "7", "kernel.shm_rmid_forced": "1",
	}})
	if got, _ := p.run(nil, "interfaces"); got != "lo" {
		t.Errorf("interfaces %q", got)
	}
	if got, _ := p.run(nil, "read", "/proc/sys/net/ipv4/ip_unprivileged_port_start"); got != "7" {
		t.Errorf("network sysctl %q", got)
	}
	if got, _ := p.run(nil, "read", "/proc/sys/kernel/shm_rmid_forced"); got != "1" {
		t.Errorf("IPC sysctl %q", got)
	}
	if host, _ := os.ReadFile("/proc/sys/net/ipv4/ip_unprivileged_port_start"); strings.TrimSpace(string(host)) == "7" {
		t.Error("the host's sysctl was changed")
	}
	if host, _ := os.Hostname(); host == "box" {
		t.Error("the host's name was changed")
	}
}

func TestSharedProcessNamespace(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{SharePID: true})
	c := p.start(nil, "stubborn")
	if got, _ := p.run(nil, "pid"); strings.HasPrefix(got, "1 ") {
		t.Errorf("process %q is not beside the pod's", got)
	}
	if got, _ := p.run(nil, "orphan"); got != "reaped" {
		t.Errorf("process 1 leaves an orphan %q", got)
	}
	awaitLog(t, filepath.Join(p.logs, c.ID+".log"), "waiting") // from now on it ignores SIGTERM
	if c, err := p.r.StopContainer(t.Context(), "p", c.ID, 0, 50*time.Millisecond); err != nil || c.ExitCode != 137 {
		t.Errorf("%+v, %v", c, err)
	}
}

// TestProcessOneOfThePodIsEmpty inspects process 1 of a shared process namespace from a container
// that is allowed to trace other processes.
func TestProcessOneOfThePodIsEmpty(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	p := newPod(t, runtime.SandboxConfig{SharePID: true, NetNS: ns.Path})
	tracer := func(c *runtime.ContainerConfig) { c.CapAdd = []string{"SYS_PTRACE"} }
	look := func(args ...string) string {
		t.Helper()
		out, _ := p.run(tracer, args...)
		return out
	}
	for _, dir := range []string{"root", "cwd", "fd"} {
		if got := look("list", "/proc/1/"+dir); got != "" {
			t.Errorf("/proc/1/%s has\n%s", dir, got)
		}
	}
	for file, want := range map[string]string{"environ": "", "cmdline": "/pause\x00"} {
		if got := look("read", "/proc/1/"+file); got != want {
			t.Errorf("/proc/1/%s is %q, want %q", file, got, want)
		}
	}
	if got := look("read", "/proc/1/maps"); got == "" || strings.Contains(got, "podshim") {
		t.Errorf("process 1 maps\n%s", got)
	}
	if got := look("read", "/proc/1/mountinfo"); got == "" || strings.Contains(got, "\n") {
		t.Errorf("process 1 has the mounts\n%s", got)
	}
	status := look("read", "/proc/1/status")
	for _, want := range []string{
		"Uid:\t65535\t65535\t65535\t65535", "Gid:\t65535\t65535\t65535\t65535", "Groups:\t \n", "NoNewPrivs:\t1", "Seccomp:\t2",
		"CapInh:\t0000000000000000", "CapPrm:\t0000000000000000", "CapEff:\t0000000000000000", "CapBnd:\t0000000000000000",
		"CapAmb:\t0000000000000000",
	} {
		if !strings.Contains(status, want) {
			t.Errorf("no %q in the status of process 1:\n%s", want, status)
		}
	}
	for _, kind := range []string{"net", "ipc", "uts", "pid"} {
		if ofInit, own := look("link", "/proc/1/ns/"+kind), look("link", "/proc/self/ns/"+kind); ofInit != own {
			t.Errorf("process 1 has the %s namespace %s, the containers %s", kind, ofInit, own)
		}
	}
	// Without the capability, the container cannot inspect process 1.
	if got, _ := p.run(nil, "link", "/proc/1/root"); !strings.Contains(got, "permission denied") {
		t.Errorf("/proc/1/root without CAP_SYS_PTRACE: %s", got)
	}
}

// TestTracersDoNotSeeStarts: containers look for a process with more privileges than their own,
// while other containers are started and programs are executed in them.
func TestTracersDoNotSeeStarts(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{SharePID: true})
	var watchers []runtime.Container
	for range 2 {
		c := p.start(func(c *runtime.ContainerConfig) { c.CapAdd = []string{"SYS_PTRACE"} }, "hunt", "/dev/shm/stop")
		awaitLog(t, filepath.Join(p.logs, c.ID+".log"), "hunting")
		watchers = append(watchers, c)
	}
	for range 8 {
		c := p.start(nil, "stubborn")
		for _, id := range []string{c.ID, watchers[0].ID} {
			if got := p.exec(id, runtime.ExecConfig{Args: args("echo", "executed")}); got != "executed" {
				t.Errorf("exec in %s: %q", id, got)
			}
		}
	}
	p.start(nil, "write", "/dev/shm/stop", "")
	for _, c := range watchers {
		testkit.Eventually(t, patience, func() error {
			if c := findContainer(t, p.r, "p", c.ID); c.State == runtime.Running {
				return errors.New("still hunting")
			}
			return nil
		})
		if got := logText(t, filepath.Join(p.logs, c.ID+".log")); got != "hunting\nfound nothing\n" {
			t.Errorf("%s: %s", c.ID, got)
		}
	}
}

// TestFrozenContainerCanBeRemoved kills a shim that has just frozen a container.
func TestFrozenContainerCanBeRemoved(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	c := p.start(nil, "stubborn")
	testkit.Eventually(t, patience, func() error { // on a busy machine, one attempt may take too long
		release, err := p.r.groups.Hold(c.Cgroup)
		if err != nil {
			release()
		}
		return err
	})
	must(t, syscall.Kill(p.r.sandboxes["p"].shim, syscall.SIGKILL))
	p.awaitLoss()
	must(t, p.r.RemoveSandbox(t.Context(), "p"))
}

// TestProcessOneOfThePodEnds kills process 1 of a shared process namespace, as a container that
// is allowed to trace it can do. No container can run in the namespace afterwards.
func TestProcessOneOfThePodEnds(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{SharePID: true})
	p.start(nil, "stubborn")
	var number int
	if _, err := fmt.Sscanf(p.r.sandboxes["p"].pidns, "/proc/%d/ns/pid", &number); err != nil {
		t.Fatal(err)
	}
	must(t, syscall.Kill(number, syscall.SIGKILL))
	p.awaitLoss()
}

// awaitLoss waits for the event that the sandbox is lost.
func (p *pod) awaitLoss() {
	p.Helper()
	for {
		select {
		case e := <-p.r.Events():
			if e.Kind == runtime.SandboxLost {
				return
			}
		case <-time.After(patience):
			p.Fatal("the sandbox is not lost")
		}
	}
}

// TestSignalsAreDefault starts programs under a shim that ignores signals. A program that
// inherited that setting would not end on Ctrl-C.
func TestSignalsAreDefault(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	c := p.start(nil, "stubborn")
	for _, field := range []string{"SigIgn", "SigBlk"} {
		const none = "0000000000000000"
		if got, _ := p.run(nil, "status", field); got != none {
			t.Errorf("container starts with %s %s", field, got)
		}
		if got := p.exec(c.ID, runtime.ExecConfig{Args: args("status", field)}); got != none {
			t.Errorf("exec starts with %s %s", field, got)
		}
	}
}
