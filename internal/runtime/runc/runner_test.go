package runc

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/runtimetest"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit"
)

// idleProcess waits until s has a helper, and returns its process.
func idleProcess(t *testing.T, s *spare) (p shim.Process) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.idle == nil {
			return errors.New("there is no idle helper")
		}
		p = s.idle.process
		return nil
	})
	return p
}

func awaitEnd(t *testing.T, p shim.Process) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		if now, err := shim.FindProcess(p.PID); err == nil && now == p {
			return fmt.Errorf("process %d is still running", p.PID)
		}
		return nil
	})
}

func procFile(t *testing.T, pid int, name string) string {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
	must(t, err)
	return strings.TrimSpace(string(b))
}

// children returns the running children of a process.
func children(t *testing.T, pid int) (found []shim.Process) {
	t.Helper()
	all, err := os.ReadDir("/proc")
	must(t, err)
	for _, e := range all {
		status, _ := os.ReadFile("/proc/" + e.Name() + "/status")
		var child int
		if _, err := fmt.Sscan(e.Name(), &child); err == nil && strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", pid)) {
			if p, err := shim.FindProcess(child); err == nil {
				found = append(found, p)
			}
		}
	}
	return found
}

// TestRunnerKeepsPodsApart: one runner serves two pods, and nothing of the first reaches the second.
func TestRunnerKeepsPodsApart(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{Hostname: "p"})
	p.r.runner.life = patience
	score := 700
	own := p.start(func(c *runtime.ContainerConfig) { c.OOMScoreAdj = &score }, "stubborn")
	_, err := p.r.StartSandbox(t.Context(), runtime.SandboxConfig{ID: "q", Hostname: "q", LogDir: t.TempDir()})
	must(t, err)
	other, err := p.r.StartContainer(t.Context(), "q", ctr(t, "other", "stubborn"))
	must(t, err)
	runners := map[shim.Process]bool{}
	for _, c := range []runtime.Container{own, other} {
		exec := func(args ...string) string {
			var out strings.Builder
			x := runtime.ExecConfig{Args: append([]string{runtimetest.Path}, args...)}
			_, err := p.r.Exec(t.Context(), c.SandboxID, c.ID, x, runtime.Streams{Stdout: &out})
			must(t, err)
			runners[idleProcess(t, &p.r.runner)] = true
			return strings.TrimSpace(out.String())
		}
		for _, kind := range []string{"uts", "ipc", "mnt", "pid"} {
			want, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", c.PID, kind))
			if got := exec("link", "/proc/self/ns/"+kind); err != nil || got != want {
				t.Errorf("%s: the exec is in %s, the container in %s, %v", c.ID, got, want, err)
			}
		}
		for _, file := range []string{"oom_score_adj", "cgroup"} {
			if got, want := exec("read", "/proc/self/"+file), exec("read", "/proc/1/"+file); got != want {
				t.Errorf("%s: the exec has the %s %q, the container %q", c.ID, file, got, want)
			}
		}
	}
	if len(runners) != 1 {
		t.Errorf("execs one after the other had %d runners", len(runners))
	}
}

// longExec starts a program that keeps running. It returns its process and that of its runner.
func (p *pod) longExec(ctx context.Context, c runtime.Container) (program, runner shim.Process, result <-chan error) {
	p.Helper()
	p.exec(c.ID, runtime.ExecConfig{Args: args("exit", "0")})
	runner = idleProcess(p.T, &p.r.runner)
	out, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		defer w.Close()
		_, err := p.r.Exec(ctx, "p", c.ID, runtime.ExecConfig{Args: []string{runtimetest.Path, "stubborn"}}, runtime.Streams{Stdout: w})
		done <- err
	}()
	_, err := bufio.NewReader(out).ReadString('\n')
	must(p, err)
	found := children(p.T, runner.PID)
	if len(found) != 1 {
		p.Fatalf("the runner has the children %v", found)
	}
	return found[0], runner, done
}

// TestExecCannotChangeTheNodesNull: a program without input has the node's /dev/null, whose owner is the container's root too.
func TestExecCannotChangeTheNodesNull(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	p.r.runner.life = patience
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	program, runner, result := p.longExec(ctx, p.start(nil, "stubborn"))
	input := fmt.Sprintf("/proc/%d/fd/0", program.PID)
	info, err := os.Stat(input)
	must(t, err)
	if err := os.Chmod(input, info.Mode()); !errors.Is(err, syscall.EROFS) {
		t.Errorf("chmod of the program's input: got %v, want %v", err, syscall.EROFS)
	}
	cancel()
	<-result
	awaitEnd(t, program)
	awaitEnd(t, runner)
}

func TestEndOfARunner(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	p.r.runner.life = patience
	c := p.start(nil, "stubborn")
	works := func() {
		t.Helper()
		if got := p.exec(c.ID, runtime.ExecConfig{Args: args("echo", "works")}); got != "works" {
			t.Errorf("the next exec printed %q", got)
		}
	}

	// Killed while idle.
	works()
	must(t, idleProcess(t, &p.r.runner).Kill(patience))
	works()

	// Its socket is closed during an exec, as at noded's death.
	ctx, cancel := context.WithCancel(t.Context())
	program, runner, result := p.longExec(ctx, c)
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled exec: %v", err)
	}
	awaitEnd(t, program)
	awaitEnd(t, runner)

	// Killed during an exec, after it has reported the start.
	program, runner, result = p.longExec(t.Context(), c)
	s, err := p.r.sandbox("p")
	must(t, err)
	s.entering.Lock()
	must(t, runner.Kill(patience))
	s.entering.Unlock()
	if err := <-result; err == nil || errors.Is(err, runtime.ErrLost) {
		t.Errorf("exec whose runner was killed: %v", err)
	}
	awaitEnd(t, program)
	works()

	// Idle when the runtime is closed.
	runner = idleProcess(t, &p.r.runner)
	must(t, p.r.Close())
	awaitEnd(t, runner)
}

// TestTracersExcludeRunners: a runner would let a tracer see a privileged process, also after a restart of noded.
func TestTracersExcludeRunners(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	c := p.start(func(c *runtime.ContainerConfig) { c.CapAdd = []string{"SYS_PTRACE"} }, "stubborn")
	for range 2 {
		if got := p.exec(c.ID, runtime.ExecConfig{Args: args("echo", "works")}); got != "works" || p.r.runner.take() != nil {
			t.Errorf("the exec printed %q, or had a runner", got)
		}
		must(t, p.r.Close())
		p.r = mustReopen(t, p.r.cfg)
	}
}

// awaitAlone waits until a container has only its process 1, and no zombie.
func awaitAlone(t *testing.T, c runtime.Container) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		if all, err := filepath.Glob(fmt.Sprintf("/proc/%d/root/proc/[0-9]*", c.PID)); err != nil || len(all) != 1 {
			return fmt.Errorf("the container has the processes %v, %v", all, err)
		}
		return nil
	})
}

// TestRunnerKeepsNoZombie: a zombie would keep its container from ending.
func TestRunnerKeepsNoZombie(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	p.r.runner.life = 2 * patience
	c := p.start(nil, "stubborn")
	if got := p.exec(c.ID, runtime.ExecConfig{Args: args("sibling")}); got != "" {
		t.Fatal(got)
	}
	awaitAlone(t, c)
}

// TestStoppedStartIsKilled: a process that is being started has all capabilities, and must not be left to a later tracer.
func TestStoppedStartIsKilled(t *testing.T) {
	t.Run("runner", func(t *testing.T) { testStoppedStart(t, false) })
	t.Run("shim", func(t *testing.T) { testStoppedStart(t, true) })
}

func testStoppedStart(t *testing.T, tty bool) {
	p := newPod(t, runtime.SandboxConfig{})
	c := p.start(nil, "ambush")
	awaitLog := func(text string) {
		testkit.Eventually(t, patience, func() error {
			if got := logText(t, c.LogPath); !strings.Contains(got, text) {
				return fmt.Errorf("the log is %q", got)
			}
			return nil
		})
	}
	awaitLog("waiting")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() {
		cfg := runtime.ExecConfig{Args: []string{runtimetest.Path, "stubborn"}, TTY: tty}
		_, err := p.r.Exec(ctx, "p", c.ID, cfg, runtime.Streams{})
		result <- err
	}()
	awaitLog("stopped")
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled exec: %v", err)
	}
	awaitAlone(t, c)
}
