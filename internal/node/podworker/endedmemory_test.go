package podworker

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/runtime"
)

// limitedPod returns a pod with a memory limit, whose container runs a program of the bed.
func limitedPod(namespace, name, program string) *corev1.Pod {
	p := podOf(corev1.RestartPolicyNever, con("a", program))
	p.Namespace = namespace
	p.Name = name
	p.UID = types.UID("uid-" + name)
	p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}
	return p
}

func (b *bed) hasStarted(p *corev1.Pod) bool { return b.status(p).Phase != corev1.PodPending }

func TestForcedDeletionsDoNotMultiplyAQuota(t *testing.T) {
	inBubble(t, func(b *bed) {
		w := b.run(limitedPod("eve", "old", "deaf"))
		time.Sleep(time.Minute)
		w.Want(nil)
		next := limitedPod("eve", "next", "serve")
		unlimited := limitedPod("eve", "unlimited", "serve")
		unlimited.Spec.Containers[0].Resources.Limits = nil
		other := limitedPod("shop", "other", "serve")
		for _, p := range []*corev1.Pod{next, unlimited, other} {
			b.run(p)
		}
		time.Sleep(shortGrace / 2)
		if b.hasStarted(next) || !b.hasStarted(unlimited) || !b.hasStarted(other) {
			t.Errorf("while the deleted pod runs, these have started: its successor %v, a pod without a limit %v, another namespace's pod %v",
				b.hasStarted(next), b.hasStarted(unlimited), b.hasStarted(other))
		}
		time.Sleep(2 * shortGrace)
		if !b.hasStarted(next) || b.had("Warning") {
			t.Errorf("after the deleted pod's end, its successor has started: %v; events: %v", b.hasStarted(next), b.events)
		}
	})
}

// stuckVolumes removes no volumes.
type stuckVolumes struct{ Volumes }

func (stuckVolumes) Remove(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestWaitForTheMemoryOfAFormerPodIsLimited(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.Volumes = stuckVolumes{b.node.Volumes}
		w := b.run(limitedPod("eve", "old", "serve"))
		time.Sleep(time.Second)
		w.Want(nil)
		next := limitedPod("eve", "next", "serve")
		b.run(next)
		time.Sleep(processesEndWithin - time.Second)
		if b.hasStarted(next) {
			t.Error("the next pod has not waited")
		}
		time.Sleep(processesEndWithin)
		if !b.hasStarted(next) {
			t.Error("the next pod still waits")
		}
	})
}

// memoryVolumes records whether the volumes in memory have been discarded.
type memoryVolumes struct {
	Volumes
	freed *atomic.Bool
	takes time.Duration
}

func (v memoryVolumes) FreeMemory(string) error {
	v.freed.Store(true)
	time.Sleep(v.takes)
	return nil
}

// slowRemoval never finishes removing the files of containers.
type slowRemoval struct{ runtime.Runtime }

func (slowRemoval) RemoveSandbox(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestVolumesInMemoryEndWithTheChargeToTheQuota(t *testing.T) {
	deleted := func(w *Worker, p *corev1.Pod) {
		p = p.DeepCopy()
		p.DeletionTimestamp = new(metav1.Now())
		p.DeletionGracePeriodSeconds = new(int64(1))
		w.Want(p)
	}
	for _, tt := range []struct {
		name, program string
		end           func(*Worker, *corev1.Pod)
	}{
		{"completed", "true", func(*Worker, *corev1.Pod) {}},
		{"deleted", "deaf", deleted},
		{"deleted by force", "deaf", func(w *Worker, _ *corev1.Pod) { w.Want(nil) }},
	} {
		inBubble(t, func(b *bed) {
			var freed atomic.Bool
			b.node.Volumes = memoryVolumes{Volumes: b.node.Volumes, freed: &freed}
			b.node.Runtime = slowRemoval{b.node.Runtime}
			b.node.Report = func(_ *corev1.Pod, status *corev1.PodStatus, _ bool) {
				if ended := podstate.TerminalPhase(status.Phase); ended != freed.Load() {
					t.Errorf("%s: the phase is %s, and the memory is free: %v", tt.name, status.Phase, !ended)
				}
			}
			pod := limitedPod("eve", "old", tt.program)
			w := b.run(pod)
			time.Sleep(time.Second)
			tt.end(w, pod)
			time.Sleep(processesEndWithin / 2)
			if !freed.Load() {
				t.Errorf("%s: the memory waits for the removal of the containers' files", tt.name)
			}
		})
	}
}
