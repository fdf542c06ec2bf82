package podworker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestPullSecretsAreLimited(t *testing.T) {
	p := podOf(corev1.RestartPolicyAlways, con("a"))
	p.Spec.ImagePullSecrets = slices.Repeat([]corev1.LocalObjectReference{{Name: "big"}}, 10)
	_, cl := lone(t, p)
	config := fmt.Appendf(nil, `{"auths":{"one.test":{"username":"u","password":%q}}}`, strings.Repeat("x", 100<<10))
	cl.secrets["demo/big"] = &corev1.Secret{Data: map[string][]byte{corev1.DockerConfigJsonKey: config}}
	if got, problems := PullSecrets(cl.Secret, p); len(got) != 2 || len(problems) != 1 {
		t.Errorf("got %d logins and the problems %q, want 2 logins and one problem", len(got), problems)
	}
}

func TestRepeatedPullSecretsTakeLittleMemory(t *testing.T) {
	p := podOf(corev1.RestartPolicyAlways, con("a"))
	p.Spec.ImagePullSecrets = slices.Repeat([]corev1.LocalObjectReference{{Name: "login"}}, 4000)
	_, cl := lone(t, p)
	for _, tt := range []struct{ registries, wantLogins int }{{1, maxPullSecretNames}, {maxLogins / 2, maxLogins}} {
		var auths []string
		for i := range tt.registries {
			auths = append(auths, fmt.Sprintf(`"r%d.test":{"username":"u","password":"p"}`, i))
		}
		config := []byte(`{"auths":{` + strings.Join(auths, ",") + `}}`)
		cl.secrets["demo/login"] = &corev1.Secret{Data: map[string][]byte{corev1.DockerConfigJsonKey: config}}
		if got, problems := PullSecrets(cl.Secret, p); len(got) != tt.wantLogins || len(problems) != 1 {
			t.Errorf("got %d logins and the problems %q, want %d logins and one problem", len(got), problems, tt.wantLogins)
		}
	}
	if size := len(loginVersions(cl, p)); size > 64 {
		t.Errorf("each container retains %d bytes", size)
	}
}

func TestExpandedSubPathsAreLimited(t *testing.T) {
	env := newEnvironment()
	if err := env.set("A", strings.Repeat("x", 4096)); err != nil {
		t.Fatal(err)
	}
	if got, err := subPathOf(&corev1.VolumeMount{Name: "v", SubPathExpr: "$(A)"}, env); err == nil {
		t.Errorf("got a subPath of %d bytes, want an error", len(got))
	}
}

func TestConcurrentPullsAreLimited(t *testing.T) {
	for running, want := range map[int]kind{7: pull, 8: waitFor} {
		p, s := planned(func(p *corev1.Pod, s *state) {
			allUp(s)
			for i := range 10 {
				name := fmt.Sprint("c", i)
				p.Spec.Containers = append(p.Spec.Containers, con(name))
				s.containers[name] = &container{name: name, pulling: i < running}
			}
		})
		if got := plan(p, s, now); got.kind != want {
			t.Errorf("during %d pulls: got the step %q, want %q", running, got.kind, want)
		}
	}
}

func TestForcedDeletionEndsAnyPodSoon(t *testing.T) {
	for _, tt := range []struct {
		name     string
		sidecars int
		grace    int64
		deadline *int64
	}{
		{"many sidecars", 50, 30, nil},
		{"a grace period that overflows", 1, 1 << 54, new(int64(5))},
	} {
		inBubble(t, func(b *bed) {
			p := podOf(corev1.RestartPolicyAlways, con("a", "deaf"))
			for i := range tt.sidecars {
				p.Spec.InitContainers = append(p.Spec.InitContainers, side(fmt.Sprint("s", i), "deaf"))
			}
			p.Spec.TerminationGracePeriodSeconds = &tt.grace
			p.Spec.ActiveDeadlineSeconds = tt.deadline
			if period := podGrace(p, &state{}); period < 30*time.Second {
				t.Errorf("%s: the grace period is %v", tt.name, period)
			}
			w := b.run(p)
			time.Sleep(10 * time.Minute)
			w.Want(nil)
			select {
			case <-w.Freed():
			case <-time.After(10 * time.Second):
				t.Errorf("%s: the pod still runs after 10 s", tt.name)
			}
		})
	}
}

// stuckRuntime never returns from the start of the container "stuck", like a start that reads a FIFO of its image.
type stuckRuntime struct {
	runtime.Runtime
	killed *atomic.Bool
}

func (r stuckRuntime) StartContainer(ctx context.Context, pod string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	if slices.Contains(cfg.Env, "NAME=stuck") {
		<-ctx.Done()
	}
	return r.Runtime.StartContainer(ctx, pod, cfg)
}

// KillSandbox ends no process, as with cgroup v1.
func (r stuckRuntime) KillSandbox(context.Context, string) error {
	r.killed.Store(true)
	return nil
}

func (r stuckRuntime) RemoveSandbox(ctx context.Context, pod string) error {
	if !r.killed.Load() {
		return errors.New("the sandbox has not been killed")
	}
	return r.Runtime.RemoveSandbox(ctx, pod)
}

func TestBusyWorkerKeepsNoEndedPodRunning(t *testing.T) {
	for _, tt := range []struct {
		name string
		end  func(*Worker)
	}{
		{"forced deletion", func(w *Worker) { w.Want(nil) }},
		{"eviction", func(w *Worker) { w.Evict(Eviction{}) }},
	} {
		inBubble(t, func(b *bed) {
			var freed atomic.Bool
			b.node.Volumes = memoryVolumes{Volumes: b.node.Volumes, freed: &freed, takes: time.Minute}
			b.hook = func(rt runtime.Runtime) runtime.Runtime { return stuckRuntime{rt, new(atomic.Bool)} }
			b.restart()
			w := b.run(podOf(corev1.RestartPolicyAlways, con("hog", "deaf"), con("stuck", "serve")))
			time.Sleep(maxBusy + time.Second)
			if b.had("killed hog") || freed.Load() {
				t.Errorf("%s: the pod was killed, or has lost its volumes, before its end", tt.name)
			}
			tt.end(w)
			time.Sleep(maxBusy + time.Second)
			if !b.had("killed hog") {
				t.Errorf("%s: the pod still runs", tt.name)
			}
			if !freed.Load() {
				t.Errorf("%s: the pod still has its volumes in memory", tt.name)
			}
			time.Sleep(3 * time.Minute) // until every FreeMemory has returned
		})
	}
}

func TestOrphanDoesNotWaitForASlot(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		for range cap(b.node.Slots.node) {
			release, err := b.node.Slots.acquire(b.ctx, p.Namespace)
			if err != nil {
				t.Fatal(err)
			}
			defer release()
		}
		w := b.run(p)
		time.Sleep(5 * time.Second)
		w.Want(nil)
		select {
		case <-w.Freed():
		case <-time.After(time.Second):
			t.Error("the orphan keeps its volumes while it waits for a slot")
		}
	})
}

func TestOrphansOfANamespaceAreLimited(t *testing.T) {
	var orphans orphanMounts
	var freed chan struct{}
	for range maxOrphans {
		freed = make(chan struct{})
		orphans.add(freed, podMounts{namespace: "eve", count: 1})
	}
	if orphans.check("eve") == nil || orphans.check("shop") != nil {
		t.Errorf("eve gets %v and shop %v, want only eve to wait", orphans.check("eve"), orphans.check("shop"))
	}
	close(freed)
	if err := orphans.check("eve"); err != nil {
		t.Errorf("after an orphan has been removed: %v", err)
	}
}

func TestStuckOrphansBlockNoNamespaceForGood(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var orphans orphanMounts
		for range maxOrphans {
			orphans.add(make(chan struct{}), podMounts{namespace: "nfs", count: 2})
		}
		time.Sleep(orphanCountsFor)
		if err := orphans.check("nfs"); err != nil {
			t.Error(err)
		}
	})
}

// The fake creates each subPath anew, as a real volume does for a subPathExpr that changes with every restart.
func TestDirectoriesForSubPathsAreLimited(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "false"))
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		mount := corev1.VolumeMount{Name: "v", MountPath: "/v", SubPath: strings.Repeat("a/", 15) + "a"}
		p.Spec.Containers[0].VolumeMounts = slices.Repeat([]corev1.VolumeMount{mount}, 100)
		b.run(p)
		const refusal = "directories for this pod's subPaths"
		if b.had(refusal) {
			t.Errorf("the first start, with 1,600 directories, was refused: %v", b.events)
		}
		time.Sleep(10 * time.Minute)
		if !b.had(refusal) {
			t.Errorf("no restart was refused: %v", b.events)
		}
	})
}

func TestExpandedSubPathsCountAsArguments(t *testing.T) {
	env := newEnvironment()
	err := env.set("D", strings.Repeat("\x01", 4000))
	for i := 0; err == nil && i < 100; i++ {
		_, err = subPathOf(&corev1.VolumeMount{Name: "v", SubPathExpr: "$(D)"}, env)
	}
	if err == nil || !strings.Contains(err.Error(), "subPathExpr") {
		t.Errorf("100 paths of 24 KB as JSON: got %v, want an error about subPathExpr", err)
	}
}

// An error can quote megabytes of an image or of a registry's answer, and a pod can have hundreds of containers.
func TestContainersDoNotMultiplyAnError(t *testing.T) {
	long := errors.New(strings.Repeat("x", 1<<20))
	inBubble(t, func(b *bed) {
		b.imgs.change(func() { b.imgs.fail = long })
		p := podOf(corev1.RestartPolicyAlways, con("a"))
		p.Spec.Containers[0].ImagePullPolicy = corev1.PullAlways
		p.Spec.Containers[0].Image = "registry.test/absent"
		b.run(p)
		time.Sleep(5 * time.Second)
		if n := len(b.status(p).ContainerStatuses[0].State.Waiting.Message); n < 1<<10 || n > 8<<10 {
			t.Errorf("after a failed pull, the container has a message of %d bytes, want 1 to 8 KiB", n)
		}
	})

	p := &podRecord{pod: podOf(corev1.RestartPolicyAlways, con("a")), state: state{orphan: true}}
	c := &container{name: "a"}
	p.cannot(c, "CreateContainerConfigError", long)
	if n := len(c.config.message); n > 8<<10 {
		t.Errorf("after a failed start, the container has a message of %d bytes, want at most 8 KiB", n)
	}
}
