package podworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// with returns the pod with one more ephemeral container.
func with(p *corev1.Pod, c corev1.Container, target string) *corev1.Pod {
	p = p.DeepCopy()
	p.Generation++
	p.Spec.EphemeralContainers = append(p.Spec.EphemeralContainers, corev1.EphemeralContainer{
		EphemeralContainerCommon: corev1.EphemeralContainerCommon(c), TargetContainerName: target,
	})
	return p
}

// TestEphemeral adds containers to a running pod: they run once, beside the app containers.
func TestEphemeral(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		p = with(b.stored(p), con("look", "run", "10s", "fail"), "a")
		w.Want(p)
		b.is(p, "Running Ready | a Running ready")
		st := b.status(p).EphemeralContainerStatuses
		if len(st) != 1 || st[0].Name != "look" || st[0].State.Running == nil || st[0].Ready ||
			st[0].ContainerID != "wherry://uid-1/look-0" {
			t.Fatalf("ephemeral %+v", st)
		}
		if b.had("look restart") || b.status(p).ObservedGeneration != 2 {
			t.Errorf("generation %d", b.status(p).ObservedGeneration)
		}
		time.Sleep(time.Minute)
		b.is(p, "Running Ready | a Running ready")
		if st := b.status(p).EphemeralContainerStatuses[0]; st.State.Terminated == nil || st.State.Terminated.ExitCode != 1 ||
			st.RestartCount != 0 {
			t.Errorf("ended as %+v", st)
		}
		// After a restart noded knows how the container ended, and accepts another one.
		p = with(b.stored(p), con("again", "serve"), "")
		b.restart(p)
		time.Sleep(time.Minute)
		st = b.status(p).EphemeralContainerStatuses
		if len(st) != 2 || st[0].State.Terminated == nil || st[1].State.Running == nil {
			t.Fatalf("after a restart %+v", st)
		}
		// The ephemeral container is stopped with the pod.
		w = b.workers["uid-1"]
		b.forget()
		w.Want(deleted(b.stored(p), 30))
		if !b.had("Stopping container again") || !b.had("Stopping container a") {
			t.Errorf("happened %v", b.events)
		}
		b.removed(p, w)
	})
}

// TestEphemeralTarget: a container whose target does not run waits, reports that, and does not
// block the other containers.
func TestEphemeralTarget(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, con("a", "serve"), con("b", "true"))
		w := b.run(p)
		b.is(p, "Running | a Running ready | b Completed/0")
		p = with(b.stored(p), con("look", "serve"), "b")
		w.Want(p)
		time.Sleep(time.Second)
		b.is(p, "Running | a Running ready | b Completed/0")
		st := b.status(p).EphemeralContainerStatuses[0]
		if st.State.Waiting == nil || st.State.Waiting.Message != `unable to find target container "b"` {
			t.Errorf("waits as %+v", st.State)
		}
		w.Want(deleted(b.stored(p), 1))
		time.Sleep(10 * time.Second)
		b.removed(p, w)
	})
}
