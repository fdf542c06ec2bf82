package podworker

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// starts records the configurations of the containers that a bed starts.
type starts struct {
	mu  sync.Mutex
	all []runtime.ContainerConfig
}

type recordedRuntime struct {
	runtime.Runtime
	*starts
}

func (b *bed) recordStarts() *starts {
	s := &starts{}
	b.hook = func(rt runtime.Runtime) runtime.Runtime { return recordedRuntime{rt, s} }
	b.restart()
	return s
}

func (r recordedRuntime) StartContainer(ctx context.Context, pod string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	r.mu.Lock()
	r.all = append(r.all, cfg)
	r.mu.Unlock()
	return r.Runtime.StartContainer(ctx, pod, cfg)
}

func (s *starts) last() runtime.ContainerConfig {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) == 0 {
		return runtime.ContainerConfig{}
	}
	return s.all[len(s.all)-1]
}

func withImageVolume(list ...corev1.Container) *corev1.Pod {
	for i := range list {
		list[i].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v", SubPath: "dir"}}
	}
	p := podOf(corev1.RestartPolicyAlways, list...)
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
		Image: &corev1.ImageVolumeSource{Reference: "data", PullPolicy: corev1.PullAlways},
	}}}
	return p
}

func TestImageVolumeIsPulledOnce(t *testing.T) {
	inBubble(t, func(b *bed) {
		started := b.recordStarts()
		b.imgs.change(func() { b.imgs.takes = time.Second })
		p := withImageVolume(con("a", "serve"), con("b", "run", "20s"))
		b.run(p)
		time.Sleep(5 * time.Second)
		b.restart(b.stored(p))
		time.Sleep(20 * time.Second)
		cfg := started.last()
		want := runtime.Mount{Type: runtime.MountImage, Layers: []string{"/layers/data"}, SubPath: "dir", Target: "/v"}
		if cfg.ID != "b-1" || !slices.ContainsFunc(cfg.Mounts, func(m runtime.Mount) bool { return reflect.DeepEqual(m, want) }) {
			t.Errorf("container %q has the mounts %+v", cfg.ID, cfg.Mounts)
		}
		if n := b.count(`Pulling image "data"`); n != 1 {
			t.Errorf("%d pulls for two containers, a restart of noded and of a container", n)
		}
		list, err := b.rt.List(b.ctx)
		if err != nil || !Uses(list, images.Image{ID: "sha256:data"}) || Uses(list, images.Image{ID: "sha256:other"}) {
			t.Errorf("the volume's image, and no other, must count as used (%v)", err)
		}
	})
}

func TestImageVolumeThatCannotBePulled(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.imgs.change(func() { b.imgs.fail = errors.New("broken") })
		p := withImageVolume(con("a", "serve"))
		b.run(p)
		b.is(p, "Pending | a ErrImagePull")
		time.Sleep(5 * time.Second)
		b.is(p, "Pending | a ImagePullBackOff")
		if m := b.status(p).ContainerStatuses[0].State.Waiting.Message; !strings.Contains(m, `image "data"`) {
			t.Errorf("the message does not name the volume's image: %s", m)
		}
		b.imgs.change(func() { b.imgs.fail = nil })
		time.Sleep(10 * time.Second)
		b.is(p, "Running Ready | a Running ready")
	})
}

func TestMountsOfImageVolumesAreLimited(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := withImageVolume(con("a", "serve"), con("b", "serve"), con("c", "serve"))
		p.Spec.Containers[0].VolumeMounts = slices.Repeat(p.Spec.Containers[0].VolumeMounts, maxImageMounts)
		p.Spec.Containers[2].VolumeMounts = nil
		b.run(p)
		b.is(p, "Pending | a Running ready | b CreateContainerConfigError | c Running ready")
		if !b.had("more than 64 volumeMounts of image volumes") {
			t.Errorf("events %v", b.events)
		}
	})
}
