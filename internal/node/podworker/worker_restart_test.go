package podworker

import (
	"context"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/runtime"
)

func TestNodedRestart(t *testing.T) {
	inBubble(t, func(b *bed) {
		ready := con("b", "run", "30s", "fail")
		ready.ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"exists", "b"}}},
			PeriodSeconds: 10, FailureThreshold: 3}
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"), ready)
		b.set("b", true)
		b.run(p)
		b.is(p, "Running Ready | a Running ready | b Running ready")
		b.forget()
		before := b.stored(p)
		b.restart(p) // with a pod as old as the checkpoint may have it
		b.is(p, "Running Ready | a Running ready | b Running ready")
		b.happened() // the restart caused no events
		if got := b.stored(p); got.Status.ContainerStatuses[0].ContainerID != before.Status.ContainerStatuses[0].ContainerID {
			t.Error("another container")
		}
		// A container ends while noded is down: its exit code is still reported.
		b.kill()
		time.Sleep(40 * time.Second)
		b.start()
		b.run(before)
		b.history(p, "Running | a Running ready | b Running", "Running Ready | a Running ready | b Running ready",
			"Running | a Running ready | b Error/1", "Running | a Running ready | b Running last Error/1 #1",
			"Running Ready | a Running ready | b Running last Error/1 #1 ready")
	})
}

func TestNodedRestartWhileEnding(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "deaf"))
		w := b.run(p)
		synctest.Wait()
		d := deleted(b.stored(p), 20)
		w.Want(d)
		time.Sleep(15 * time.Second)
		b.restart(d)
		time.Sleep(21 * time.Second)
		b.is(p, "Failed | a Error/137")
		b.removed(p, b.workers["uid-1"])
	})
	// noded dies before the end is acknowledged: how the container ended is not lost.
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, con("a", "run", "5s"))
		b.run(p)
		synctest.Wait()
		running := b.stored(p)
		time.Sleep(6 * time.Second)
		b.is(p, "Succeeded | a Completed/0")
		b.restart(running)
		b.is(p, "Succeeded | a Completed/0")
		b.restart(deleted(running, 30))
		b.is(p, "Succeeded | a Completed/0")
		b.removed(p, b.workers["uid-1"])
	})
	// The same holds for the end of a deleted pod whose object still exists.
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		synctest.Wait()
		d := deleted(b.stored(p), 30)
		w.Want(d)
		b.is(p, "Succeeded | a Completed/0")
		b.restart(d)
		b.is(p, "Succeeded | a Completed/0")
		b.removed(p, b.workers["uid-1"])
	})
}

// blind is a runtime that runs a check when it is told to forget a pod.
type blind struct {
	runtime.Runtime
	look func()
}

func (r blind) RemoveSandbox(ctx context.Context, id string) error {
	r.look()
	return r.Runtime.RemoveSandbox(ctx, id)
}

func TestEndIsSavedBeforeTheRuntimeForgetsIt(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.kill()
		onDisk := ""
		b.hook = func(r runtime.Runtime) runtime.Runtime {
			return blind{r, func() {
				store := statusStore{files: newPodFiles(b.node.Dir, b.node.LogDir, podOf(corev1.RestartPolicyAlways))}
				if st, err := store.load(); err == nil && st != nil {
					onDisk = words(st)
				}
			}}
		}
		b.start()
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		synctest.Wait()
		w.Want(deleted(b.stored(p), 30))
		synctest.Wait()
		if want := "Succeeded | a Completed/0"; onDisk != want {
			t.Errorf("when the sandbox was removed, the saved status was %q, want %q", onDisk, want)
		}
	})
}

func TestReboot(t *testing.T) {
	for _, tt := range []struct {
		name   string
		policy corev1.RestartPolicy
		want   string
	}{
		{"restarts", corev1.RestartPolicyAlways,
			"Running Ready | i Completed/0 last Completed/0 #1 ready | a Running last ContainerStatusUnknown/137 #1 ready"},
		{"never restarts", corev1.RestartPolicyNever, "Failed | i Completed/0 ready | a ContainerStatusUnknown/137"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(tt.policy, con("a", "serve"))
				p.Spec.InitContainers = []corev1.Container{con("i", "true")}
				b.run(p)
				b.is(p, "Running Ready | i Completed/0 ready | a Running ready")
				b.reboot(p)
				b.is(p, tt.want)
			})
		})
	}
}

// Repeated power failures of the machine do not count as failures of the pod: it starts without
// back-off each time.
func TestRebootsAreNoFailures(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		b.run(p)
		b.is(p, "Running Ready | a Running ready")
		for n := 1; n <= 4; n++ {
			time.Sleep(5 * time.Second)
			b.reboot(b.stored(p))
			b.is(p, fmt.Sprintf("Running Ready | a Running last ContainerStatusUnknown/137 #%d ready", n))
		}
	})
}

// The restart count of an old pod says nothing about its last run.
func TestEarlierRestartsDelayNoBoot(t *testing.T) {
	at := func(d time.Duration) metav1.Time { return metav1.NewTime(time.Now().Add(d)) }
	endedAfter := func(length time.Duration, reason string) corev1.ContainerState {
		end := &corev1.ContainerStateTerminated{Reason: reason, ExitCode: 137, StartedAt: at(-length), FinishedAt: at(0)}
		return corev1.ContainerState{Terminated: end}
	}
	for name, state := range map[string]func() corev1.ContainerState{
		"the clock is behind": func() corev1.ContainerState {
			return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: at(30 * time.Minute)}}
		},
		"the clock is behind the end": func() corev1.ContainerState {
			state := endedAfter(time.Minute, lostReason)
			state.Terminated.FinishedAt = at(30 * time.Minute)
			return state
		},
		"the power fails during a boot":    func() corev1.ContainerState { return endedAfter(time.Minute, lostReason) },
		"the power fails after a long run": func() corev1.ContainerState { return endedAfter(goodRun, "Error") },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				p.Status.Phase = corev1.PodRunning
				p.Status.StartTime = new(at(-time.Hour))
				p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "a", RestartCount: 9, State: state()}}
				b.reboot(p)
				if got := b.status(p).ContainerStatuses[0]; got.State.Running == nil || got.RestartCount != 10 {
					t.Errorf("the container is %v after %d restarts, want running after 10", &got.State, got.RestartCount)
				}
			})
		})
	}
}

func TestAddressStays(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		b.run(p)
		synctest.Wait()
		b.net.next = "10.244.0.9"
		time.Sleep(5 * time.Second)
		b.reboot(p)
		if got := b.status(p).PodIP; got != "10.244.0.7" {
			t.Errorf("after a reboot the pod is at %s", got)
		}
		b.net.taken = "10.244.0.7"
		time.Sleep(5 * time.Second)
		b.reboot(p)
		if got := b.status(p).PodIP; got != "10.244.0.9" {
			t.Errorf("its old address is in use, so it got %s", got)
		}
		b.is(p, "Running Ready | a Running last ContainerStatusUnknown/137 #2 ready")
	})
}

func TestWithheldAddressIsNotTakenBack(t *testing.T) {
	inBubble(t, func(b *bed) {
		var withheld atomic.Bool
		b.node.Withheld = func(string) []netip.Addr {
			if !withheld.Load() {
				return nil
			}
			return []netip.Addr{netip.MustParseAddr("10.244.0.7")}
		}
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		b.run(p)
		synctest.Wait()
		b.net.next = "10.244.0.9"
		withheld.Store(true)
		time.Sleep(5 * time.Second)
		b.reboot(p)
		if got := b.status(p).PodIP; got != "10.244.0.9" {
			t.Errorf("after a reboot the pod is at %s, want 10.244.0.9", got)
		}
	})
}

func TestSandboxLost(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.InitContainers = []corev1.Container{con("i", "true")}
		b.run(p)
		b.is(p, "Running Ready | i Completed/0 ready | a Running ready")
		b.forget()
		b.host.LoseSandbox("uid-1")
		b.is(p, "Running Ready | i Completed/0 last Completed/0 #1 ready | a Running last ContainerStatusUnknown/137 #1 ready")
		if !b.had("Normal SandboxChanged: Pod sandbox changed, it will be killed and re-created.") || !b.had("true i") {
			t.Errorf("events %v", b.events)
		}
		// An event of the previous sandbox does not affect this one.
		b.workers["uid-1"].Event(runtime.Event{Kind: runtime.SandboxLost, SandboxID: "uid-1"})
		b.is(p, "Running Ready | i Completed/0 last Completed/0 #1 ready | a Running last ContainerStatusUnknown/137 #1 ready")
	})
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, con("a", "serve"))
		w := b.run(p)
		synctest.Wait()
		b.host.LoseSandbox("uid-1")
		b.is(p, "Failed | a ContainerStatusUnknown/137")
		w.Want(deleted(b.stored(p), 1))
		b.removed(p, w)
	})
}
