package podworker

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

var errDeposed = errors.New("the node is not the primary")

// watchedVolumes calls mounted whenever a persistent volume has been applied.
type watchedVolumes struct {
	Volumes
	mounted func()
}

func (v watchedVolumes) Apply(ctx context.Context, cfg volumes.Config) (map[string]string, error) {
	if slices.ContainsFunc(cfg.Volumes, func(v volumes.Volume) bool { return v.Persistent != nil }) {
		defer v.mounted()
	}
	return v.Volumes.Apply(ctx, cfg)
}

// replicatedPod returns a pod with a replicated claim and a ConfigMap.
func (b *bed) replicatedPod(mounted func()) *corev1.Pod {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "data", UID: "u"}}
	claim.Spec.VolumeName = "pv"
	claim.Status.Phase = corev1.ClaimBound
	v := claims.WithReplication(claims.LocalVolume("pv", claim, &storagev1.StorageClass{}, "n1"), claims.NewReplication("n1", "n2", 1))
	b.cl.claims = map[string]*corev1.PersistentVolumeClaim{"demo/data": claim}
	b.cl.persistent = map[string]*corev1.PersistentVolume{"pv": v}
	b.cl.maps["demo/settings"] = &corev1.ConfigMap{}
	b.node.Volumes = watchedVolumes{Volumes: b.node.Volumes, mounted: mounted}
	c := con("c", "serve")
	c.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}, {Name: "settings", MountPath: "/settings"}}
	pod := podOf(corev1.RestartPolicyAlways, c)
	settings := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "settings"}}
	data := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	pod.Spec.Volumes = []corev1.Volume{
		{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: data}},
		{Name: "settings", VolumeSource: corev1.VolumeSource{ConfigMap: settings}},
	}
	return pod
}

func TestKilledPodWaitsForItsReplicatedVolume(t *testing.T) {
	inBubble(t, func(b *bed) {
		var mounts atomic.Int32
		pod := b.replicatedPod(func() { mounts.Add(1) })
		w := b.run(pod)
		time.Sleep(time.Minute)
		b.cl.bar(errDeposed)
		before := mounts.Load()
		if err := b.rt.KillSandbox(b.ctx, string(pod.UID)); err != nil {
			b.t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		waiting := b.status(pod).ContainerStatuses[0].State.Waiting
		if waiting == nil || !strings.Contains(waiting.Message, errDeposed.Error()) || mounts.Load() != before {
			b.t.Fatalf("the barred container waits with %+v, after %d mounts", waiting, mounts.Load()-before)
		}

		b.cl.mu.Lock()
		delete(b.cl.maps, "demo/settings") // a restart does not need it
		b.cl.mu.Unlock()
		b.cl.bar(nil)
		w.Refresh()
		synctest.Wait()
		if state := b.status(pod).ContainerStatuses[0].State; state.Running == nil || mounts.Load() == before {
			b.t.Errorf("the admitted container is %+v, after %d mounts", state, mounts.Load()-before)
		}
	})
}

// A step-down that begins during the mount may not have found the pod among the volume's users.
func TestStepDownDuringTheLastMount(t *testing.T) {
	inBubble(t, func(b *bed) {
		var mounts atomic.Int32
		pod := b.replicatedPod(func() {
			if mounts.Add(1) == 2 { // the sandbox exists
				b.cl.bar(errDeposed)
			}
		})
		b.run(pod)
		time.Sleep(time.Minute)
		if started := b.had("Started container"); started || mounts.Load() != 2 {
			b.t.Errorf("after %d mounts, the container has started: %v; want 2 mounts and no start", mounts.Load(), started)
		}
	})
}
