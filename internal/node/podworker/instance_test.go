package podworker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// keepInstances makes all Compose pods belong to one service.
func (b *bed) keepInstances() *instances.Store {
	b.node.Instances = instances.New(instances.Config{
		Dir:    b.t.TempDir(),
		LogDir: b.t.TempDir(),
		OwnerOf: func(*corev1.Pod) (instances.Owner, bool) {
			return instances.Owner{NamespaceUID: "n", Service: "a"}, true
		},
		Owners: func() (map[instances.Owner]bool, bool) { return nil, false },
		Moved:  func(string, string) bool { return false },
		Active: func() map[string]bool { return nil },
	})
	return b.node.Instances
}

func TestSuccessorContinuesTheContainer(t *testing.T) {
	tests := []struct {
		name string
		end  func(w *Worker)
		same bool
	}{
		{"deleted", func(w *Worker) { w.Want(nil) }, true},
		{"evicted for memory", func(w *Worker) { w.Evict(Eviction{}) }, true},
		{"evicted for disk space", func(w *Worker) { w.Evict(Eviction{FreesDisk: true}) }, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				store := b.keepInstances()
				first := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				first.Annotations = map[string]string{projects.ContainerAnnotation: "{}"}
				next := first.DeepCopy()
				next.Name, next.UID = "next", "next"
				w := b.run(first)
				b.is(first, "Running Ready | a Running ready")
				before, _ := store.Dirs(first, "a")
				b.run(next)
				time.Sleep(time.Minute)
				if phase := b.stored(next).Status.Phase; phase != corev1.PodPending {
					b.t.Fatalf("beside its predecessor, the pod is %s", phase)
				}
				tt.end(w)
				time.Sleep(time.Minute)
				b.is(next, "Running Ready | a Running ready")
				if after, _ := store.Dirs(next, "a"); after == "" || (after == before) != tt.same {
					b.t.Errorf("the layer was %q and is %q; want the same: %v", before, after, tt.same)
				}
			})
		})
	}
}

func TestTmpfsCannotBecomeABindMount(t *testing.T) {
	pod := podOf(corev1.RestartPolicyAlways)
	pod.Annotations = map[string]string{
		projects.ContainerAnnotation: `{"tmpfs": {"a": [{"target": "/t", "options": ["rbind", "rshared", "dev", "size=1,dev", "uid=5"]}]}}`,
	}
	got := tmpfsMounts(projects.ContainerOf(pod).Tmpfs["a"])[0].Options
	if want := []string{"nosuid", "nodev", "noexec", "uid=5"}; !slices.Equal(got, want) {
		t.Errorf("got the options %q, want %q", got, want)
	}
}

func TestAnnotationsReachTheRuntime(t *testing.T) {
	inBubble(t, func(b *bed) {
		pod := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		pod.Annotations = map[string]string{projects.ContainerAnnotation: `{"pids": {"a": 7}, "tmpfs": {"a": [{"target": "/t"}]}}`}
		w := b.run(pod)
		b.is(pod, "Running Ready | a Running ready")
		record := &podRecord{pod: pod.DeepCopy()}
		c := &container{name: "a", image: &images.Image{}}
		cfg, err := w.starter.configs.container(b.t.Context(), record, &pod.Spec.Containers[0], c)
		hasTmpfs := slices.ContainsFunc(cfg.Mounts, func(m runtime.Mount) bool { return m.Type == "tmpfs" && m.Target == "/t" })
		if err != nil || !hasTmpfs || !cfg.DockerEnv || cfg.Resources.Pids != 7 || cfg.Resources.Unified["memory.oom.group"] != "0" {
			b.t.Errorf("got %+v, %v; want Docker's settings", cfg, err)
		}
		record.pod.Annotations[podspec.ContainerOptions] = `{"a": {"cdiDevices": ["nvidia.com/gpu=all"]}}`
		_, err = w.starter.configs.container(b.t.Context(), record, &pod.Spec.Containers[0], c)
		if want := "no CDI devices"; !strings.Contains(fmt.Sprint(err), want) {
			b.t.Errorf("with a GPU that the node lacks: got %v, want %q", err, want)
		}
	})
}

func TestOnlyPrivilegedPodsGetTheHostsCgroups(t *testing.T) {
	for _, tt := range []struct {
		name             string
		annotations      map[string]string
		privileged, want bool
	}{
		{name: "pod"},
		{name: "privileged pod", privileged: true, want: true},
		{name: "privileged Compose service", annotations: map[string]string{projects.ContainerAnnotation: "{}"}, privileged: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				pod := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				pod.Annotations = tt.annotations
				pod.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: &tt.privileged}
				w := b.run(pod)
				b.is(pod, "Running Ready | a Running ready")
				c := &container{name: "a", image: &images.Image{}}
				cfg, err := w.starter.configs.container(b.t.Context(), &podRecord{pod: pod.DeepCopy()}, &pod.Spec.Containers[0], c)
				if err != nil || cfg.HostCgroups != tt.want {
					b.t.Errorf("HostCgroups is %v, want %v; error: %v", cfg.HostCgroups, tt.want, err)
				}
			})
		})
	}
}
