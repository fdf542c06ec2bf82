package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestSpareShim(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	p.r.shim.life = patience
	p.start(nil, "stubborn")
	// next returns the spare shim and its podrun.
	next := func() (spare, podrun shim.Process) {
		spare = idleProcess(t, &p.r.shim)
		testkit.Eventually(t, patience, func() error {
			for _, podrun = range children(t, spare.PID) {
				line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", podrun.PID))
				if string(line) == "podrun\x00" && !p.r.sparing.Load() {
					return nil
				}
			}
			return errors.New("the spare shim has no podrun")
		})
		return spare, podrun
	}
	start := func(sb runtime.SandboxConfig) runtime.Sandbox {
		t.Helper()
		sb.LogDir = t.TempDir()
		s, err := p.r.StartSandbox(t.Context(), sb)
		must(t, err)
		c, err := p.r.StartContainer(t.Context(), sb.ID, ctr(t, "c", "read", "/proc/sys/kernel/hostname"))
		must(t, err)
		awaitLog(t, c.LogPath, sb.Hostname)
		testkit.Eventually(t, patience, func() error {
			if p.r.sparing.Load() {
				return errors.New("the next spare shim is being started")
			}
			return nil
		})
		return s
	}

	spare, _ := next()
	if s := start(runtime.SandboxConfig{ID: "ipc", Hostname: "ipc", HostIPC: true}); s.PID == spare.PID {
		t.Error("a pod in the host's IPC namespace got the spare shim")
	}
	s := start(runtime.SandboxConfig{ID: "usual", Hostname: "usual"})
	line, name := strings.TrimRight(procFile(t, s.PID, "cmdline"), "\x00"), procFile(t, s.PID, "comm")
	if s.PID != spare.PID || line != "podshim\x00"+s.Dir || name != "podshim" {
		t.Errorf("the spare shim was %d, the pod's shim is %d: %s, %q", spare.PID, s.PID, name, line)
	}

	spare, podrun := next()
	must(t, spare.Kill(patience))
	awaitEnd(t, podrun)
	start(runtime.SandboxConfig{ID: "killed-shim", Hostname: "killed-shim"})

	_, podrun = next()
	must(t, podrun.Kill(patience))
	start(runtime.SandboxConfig{ID: "killed-podrun", Hostname: "killed-podrun"})

	// A start that hangs fails after 55 s, and can be repeated.
	_, podrun = next()
	must(t, syscall.Kill(podrun.PID, syscall.SIGSTOP))
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	_, err := p.r.StartSandbox(ctx, runtime.SandboxConfig{ID: "hanging", Hostname: "hanging", LogDir: t.TempDir()})
	must(t, err)
	if _, err = p.r.StartContainer(ctx, "hanging", ctr(t, "c", "stubborn")); !strings.Contains(fmt.Sprint(err), "did not start within") {
		t.Fatalf("with a stopped podrun: %v", err)
	}
	awaitEnd(t, podrun)
	_, err = p.r.StartContainer(ctx, "hanging", ctr(t, "c", "stubborn"))
	must(t, err)

	// Close closes the socket, as noded's death does.
	spare, podrun = next()
	must(t, p.r.Close())
	awaitEnd(t, spare)
	awaitEnd(t, podrun)
}

func TestIdleHelperEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := spare{life: time.Minute}
		put := func() (ended func() bool) {
			f, err := os.Open(os.DevNull)
			must(t, err)
			s.put(&helper{socket: f})
			return func() bool { _, err := f.Stat(); return err != nil }
		}
		first, second := put(), put()
		time.Sleep(time.Minute - time.Second)
		if first() || !second() {
			t.Errorf("before the time is over, the first helper has ended: %v; the second: %v", first(), second())
		}
		time.Sleep(2 * time.Second)
		if !first() {
			t.Error("the helper has outlived its time")
		}
		s.close()
		if !put()() {
			t.Error("a helper was kept after close")
		}
	})
}
