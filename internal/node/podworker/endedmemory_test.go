package podworker

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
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
	inMemory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
	onDisk := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
	for _, tt := range []struct {
		name    string
		volume  corev1.VolumeSource
		deleted bool // otherwise the pod ends by itself
		want    time.Duration
	}{
		{"ended, with a volume on disk", onDisk, false, 0},
		{"ended, with a volume in memory", inMemory, false, orphanCountsFor},
		{"deleted, with a volume on disk", onDisk, true, processesEndWithin},
		{"deleted, with a volume in memory", inMemory, true, orphanCountsFor},
	} {
		inBubble(t, func(b *bed) {
			b.node.Volumes = stuckVolumes{b.node.Volumes}
			old := limitedPod("eve", "old", "true")
			if tt.deleted {
				old = limitedPod("eve", "old", "serve")
			}
			old.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: tt.volume}}
			w := b.run(old)
			time.Sleep(time.Second)
			if tt.deleted {
				w.Want(nil)
			}
			next := limitedPod("eve", "next", "serve")
			b.run(next)
			began := time.Now()
			for time.Sleep(time.Second); !b.hasStarted(next) && time.Since(began) < time.Hour; {
				time.Sleep(time.Second)
			}
			const backOff = 32 * time.Second
			if waited := time.Since(began); waited < tt.want-time.Second || waited > min(tt.want+backOff, 2*tt.want+time.Second) {
				t.Errorf("%s: the next pod has waited for %v, want about %v", tt.name, waited, tt.want)
			}
		})
	}
}
