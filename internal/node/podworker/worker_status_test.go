package podworker

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/runtime"
)

func TestActiveDeadline(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, con("a", "slow"))
		seconds := int64(60)
		p.Spec.ActiveDeadlineSeconds = &seconds
		b.run(p)
		time.Sleep(61 * time.Second)
		b.is(p, "Running Ready | a Running ready") // not Failed before it has ended
		time.Sleep(5 * time.Second)
		b.is(p, "Failed(DeadlineExceeded) | a Completed/0")
		if got := b.status(p).Message; got != deadlineMessage || !b.had("1m0s Normal DeadlineExceeded: "+deadlineMessage) {
			t.Errorf("message %q, events %v", got, b.events)
		}
		b.restart(b.stored(p))
		b.is(p, "Failed(DeadlineExceeded) | a Completed/0")
	})
}

func TestConfigProblems(t *testing.T) {
	inBubble(t, func(b *bed) {
		c := con("a", "serve")
		c.EnvFrom = []corev1.EnvFromSource{
			{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "cm"}}},
		}
		p := podOf(corev1.RestartPolicyAlways, c)
		w := b.run(p)
		b.is(p, "Pending | a CreateContainerConfigError")
		if got := b.status(p).ContainerStatuses[0].State.Waiting.Message; got != `configmap "cm" not found` ||
			!b.had(`Warning Failed: Error: configmap "cm" not found`) {
			t.Errorf("message %q", got)
		}
		time.Sleep(100 * time.Millisecond)
		b.cl.maps["demo/cm"] = &corev1.ConfigMap{}
		w.Refresh()
		b.is(p, "Running Ready | a Running ready") // at once
	})
	inBubble(t, func(b *bed) {
		p := withSecret()
		mountAll(p)
		w := b.run(p)
		b.is(p, "Pending | a ContainerCreating")
		if !b.had(`Warning FailedMount: MountVolume.SetUp failed for volume "v" : secret "s" not found`) {
			t.Errorf("events %v", b.events)
		}
		b.cl.secrets["demo/s"] = &corev1.Secret{}
		w.Refresh()
		b.is(p, "Running Ready | a Running ready")
		// The deletion of a Secret does not affect a pod that already uses it.
		delete(b.cl.secrets, "demo/s")
		b.forget()
		w.Refresh()
		b.is(p, "Running Ready | a Running ready")
		if !b.had("Warning FailedMount") {
			t.Errorf("events %v", b.events)
		}
	})
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: "kernel.msgmax", Value: "1"}}}
		b.run(p)
		b.is(p, "Failed(SysctlForbidden)")
	})
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Annotations = map[string]string{"wherry.dev/start-after": "db"} // a pod that has started does not wait for the Service
		w := New(b.node, p, nil)
		w.Refuse("NodePorts", "no")
		b.group.Go(func() { w.Run(b.ctx) })
		b.is(p, "Failed(NodePorts)")
	})
}

func TestMirrorPodIsRejected(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "x"}
		b.run(p)
		b.is(p, "Failed(MirrorPod)")
	})
}

func TestMountsOfAPodAreLimited(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{}}}}
		p.Spec.Containers[0].VolumeMounts = slices.Repeat([]corev1.VolumeMount{{Name: "v", MountPath: "/v", SubPath: "a"}}, maxNodeMounts)
		b.run(p)
		b.is(p, "Pending | a ContainerCreating")
		if !b.had("Warning FailedMount: the pod has 257 volumes and subPaths") {
			t.Errorf("events %v", b.events)
		}
	})
}

func TestMountsOfOrphansDelayOnlyTheirNamespace(t *testing.T) {
	inBubble(t, func(b *bed) {
		orphan := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		orphan.UID = "orphan"
		orphan.Spec.Volumes = make([]corev1.Volume, maxOrphanMounts)
		w := New(b.node, orphan, nil)
		w.Want(nil)
		if err := b.node.orphans.check("other"); err != nil {
			t.Error("another namespace:", err)
		}
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		b.run(p)
		b.is(p, "Pending | a ContainerCreating")
		if !b.had("Warning FailedMount: waiting until the node has removed 1024 mounts") {
			t.Errorf("events %v", b.events)
		}
		b.group.Go(func() { w.Run(b.ctx) })
		time.Sleep(time.Minute)
		b.is(p, "Running Ready | a Running ready")
	})
}

func TestOverwrittenStatusIsResent(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		lost := b.stored(p)
		lost.Status.Conditions = nil
		b.mu.Lock()
		b.last = map[string]*corev1.PodStatus{}
		b.pending = true
		b.mu.Unlock()
		w.Want(lost)
		synctest.Wait()
		b.mu.Lock()
		if b.last["uid-1"] != nil {
			t.Error("the status was sent again before the previous one was acknowledged")
		}
		b.pending = false
		b.mu.Unlock()
		time.Sleep(time.Second) // no other version of the pod follows the acknowledgement
		b.is(p, "Running Ready | a Running ready")

		b.mu.Lock()
		b.last = map[string]*corev1.PodStatus{}
		b.mu.Unlock()
		w.Want(lost)
		b.is(p, "Running Ready | a Running ready")
	})
}

// TestImageChange changes the image of a running container. The container must keep running until the new
// image is pulled.
func TestImageChange(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.imgs.takes = 20 * time.Second
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		b.forget()
		next := b.stored(p)
		for _, image := range []string{"wrong", "img3"} {
			next = next.DeepCopy()
			next.Spec.Containers[0].Image = image
			next.Generation++
			w.Want(next)
		}
		time.Sleep(20 * time.Second)
		b.is(p, "Running Ready | a Running ready")
		time.Sleep(time.Second)
		b.happened(`1s Normal Pulling: Pulling image "img3"`, `11s Normal Pulling: Pulling image "img3": 12.3 of 80.0 MB`,
			`21s Normal Pulled: Successfully pulled image "img3" in 20s (20s including waiting). Image size: 42 bytes.`,
			"21s Normal Killing: Container a definition changed, will be restarted", "21s down a",
			"21s Normal Created: Created container: a", "21s Normal Started: Started container a")
		b.is(p, "Running Ready | a Running last Completed/0 #1 ready")
		if c := b.status(p).ContainerStatuses[0]; c.Image != "img3" || c.ImageID != "img3@sha256:1" {
			t.Errorf("container %+v", c)
		}
	})
}

func TestPostStart(t *testing.T) {
	hook := func(args ...string) corev1.Container {
		c := con("a", "serve")
		c.Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: args}}}
		return c
	}
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, hook("run", "5s"), con("b", "serve"))
		b.run(p)
		b.is(p, "Pending | a ContainerCreating | b ContainerCreating")
		time.Sleep(5 * time.Second)
		b.is(p, "Running Ready | a Running ready | b Running ready")
	})
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, hook("run", "5s", "fail"))
		b.run(p)
		b.forget()
		time.Sleep(6 * time.Second)
		b.happened("5s Warning FailedPostStartHook: PostStartHook failed: command exited with 1: ",
			"5s Normal Killing: FailedPostStartHook",
			"5s down a")
		b.is(p, "Succeeded | a Completed/0")
	})
	inBubble(t, func(b *bed) { // a hook of an unsupported kind fails, as in Kubernetes
		c := con("a", "serve")
		c.Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{TCPSocket: &corev1.TCPSocketAction{}}}
		p := podOf(corev1.RestartPolicyNever, c)
		b.run(p)
		b.is(p, "Succeeded | a Completed/0")
		if !b.had("FailedPostStartHook") {
			t.Error("no event")
		}
	})
}

func probe(name string, failures int32) *corev1.Probe {
	return &corev1.Probe{
		ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"exists", name}}},
		PeriodSeconds: 10, FailureThreshold: failures, SuccessThreshold: 1, TimeoutSeconds: 1,
	}
}

func TestProbes(t *testing.T) {
	inBubble(t, func(b *bed) {
		c := con("a", "serve")
		c.StartupProbe = probe("up", 3)
		c.LivenessProbe = probe("live", 2)
		c.ReadinessProbe = probe("ready", 1)
		p := podOf(corev1.RestartPolicyAlways, c)
		b.set("live", true)
		w := b.run(p)
		b.is(p, "Running | a Running")
		if *b.status(p).ContainerStatuses[0].Started {
			t.Error("started before its startup probe")
		}
		time.Sleep(9500 * time.Millisecond) // after the last extra check of the first period
		b.set("up", true)
		b.set("ready", true)
		time.Sleep(1500 * time.Millisecond)
		b.is(p, "Running Ready | a Running ready")
		b.forget()
		b.set("ready", false)
		time.Sleep(10 * time.Second)
		b.is(p, "Running | a Running")
		b.set("ready", true)
		time.Sleep(10 * time.Second)
		b.is(p, "Running Ready | a Running ready")
		b.happened("20s Warning Unhealthy: Readiness probe failed: ")
		b.set("live", false)
		b.set("up", false)
		time.Sleep(20 * time.Second)
		if !b.had("40s Warning Unhealthy: Liveness probe failed: ") || !b.had("50s Warning Unhealthy: Liveness probe failed: ") ||
			!b.had("50s Normal Killing: Container a failed liveness probe, will be restarted") {
			t.Errorf("events %v", b.events)
		}
		b.is(p, "Running | a Running last Completed/0 #1")
		b.forget()
		time.Sleep(22 * time.Second)
		if !b.had("Normal Killing: Container a failed startup probe, will be restarted") {
			t.Errorf("events %v", b.events)
		}
		w.Want(deleted(b.stored(p), 5))
		b.removed(p, w)
	})
}

func TestReadyWhenTheProgramIs(t *testing.T) {
	inBubble(t, func(b *bed) {
		c := con("a", "serve")
		c.StartupProbe = probe("up", 2)
		c.LivenessProbe = probe("live", 2)
		c.ReadinessProbe = probe("ready", 1)
		p := podOf(corev1.RestartPolicyAlways, c)
		b.run(p)
		b.is(p, "Running | a Running")
		b.forget()
		time.Sleep(300 * time.Millisecond)
		b.set("up", true)
		time.Sleep(300 * time.Millisecond)
		b.set("ready", true)
		b.set("live", true)
		time.Sleep(100 * time.Millisecond)
		b.is(p, "Running Ready | a Running ready")
		if len(b.events) != 2 { // the first checks of liveness and readiness
			t.Errorf("events %v", b.events)
		}
		b.set("live", false) // the second failure in a row, unless an extra check has succeeded
		time.Sleep(10 * time.Second)
		if !b.had("Normal Killing: Container a failed liveness probe, will be restarted") {
			t.Errorf("events %v", b.events)
		}
	})
}

func TestReadinessWhileEnding(t *testing.T) {
	inBubble(t, func(b *bed) {
		c := con("a", "deaf")
		c.LivenessProbe = probe("live", 1)
		c.ReadinessProbe = probe("ready", 1)
		p := podOf(corev1.RestartPolicyAlways, c)
		b.set("live", true)
		b.set("ready", true)
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		w.Want(deleted(b.stored(p), 60))
		b.forget()
		b.set("live", false)
		b.set("ready", false)
		time.Sleep(11 * time.Second)
		b.happened("10s Warning Unhealthy: Readiness probe failed: ")
		b.is(p, "Running | a Running")
	})
}

// slowStarts is a runtime on a busy node.
type slowStarts struct{ runtime.Runtime }

func (r slowStarts) StartContainer(
	ctx context.Context, sandbox string, cfg runtime.ContainerConfig,
) (runtime.Container, error) {
	time.Sleep(stepTimeout / 2)
	c, err := r.Runtime.StartContainer(ctx, sandbox, cfg)
	if ctx.Err() != nil { // a shim completes the start although its caller has given up
		return runtime.Container{}, ctx.Err()
	}
	return c, err
}

// busySlots lets another pod of a namespace take the only slot, between the start of a sandbox and the start of its container.
type busySlots struct {
	runtime.Runtime
	slots     *Slots
	namespace string
	duration  time.Duration
}

func (r busySlots) StartSandbox(ctx context.Context, cfg runtime.SandboxConfig) (runtime.Sandbox, error) {
	go func() {
		release, _ := r.slots.acquire(context.WithoutCancel(ctx), r.namespace) // fails only if its context ends
		time.AfterFunc(r.duration, release)
	}()
	time.Sleep(time.Millisecond) // until the other pod waits
	return r.Runtime.StartSandbox(ctx, cfg)
}

func TestWaitForASlotDoesNotShortenAStart(t *testing.T) {
	inBubble(t, func(b *bed) {
		const wait = stepTimeout - time.Second
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		b.node.Slots = NewSlots(1)
		b.node.Runtime = busySlots{slowStarts{b.rt}, b.node.Slots, p.Namespace, wait}
		b.run(p)
		time.Sleep(wait + stepTimeout/2 + time.Second)
		b.is(p, "Running Ready | a Running ready")
	})
}

func TestInfoWaitsForSlowStartOfAnotherContainer(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.Runtime = slowStarts{b.rt}
		w := b.run(podOf(corev1.RestartPolicyAlways, con("a", "serve"), con("b", "serve")))
		time.Sleep(stepTimeout/2 + time.Second) // a runs, and b is being started
		if info, err := w.Info(b.ctx, "a"); err != nil || !info.Running {
			b.t.Errorf("got %+v, %v; want a running container", info, err)
		}
	})
}

func TestInfo(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"), con("b", "run", "5s", "fail"))
		w := b.run(p)
		synctest.Wait()
		info, err := w.Info(b.ctx, "b")
		if err != nil || info.ID != "b-0" || !info.Running || info.Newest != 0 || info.Previous != -1 || info.NetNS != "/run/netns/uid-1" {
			t.Errorf("%+v, %v", info, err)
		}
		select {
		case <-info.Ended:
			t.Error("ended")
		default:
		}
		time.Sleep(6 * time.Second)
		<-info.Ended
		time.Sleep(5 * time.Second)
		info, err = w.Info(b.ctx, "b")
		if err != nil || info.Running || info.Newest != 1 || info.Previous != 1 { // in back-off
			t.Errorf("%+v, %v", info, err)
		}
		if _, err := w.Info(b.ctx, "c"); !errors.Is(err, apierr.ErrBadRequest) {
			t.Errorf("container c: %v", err)
		}
		info, err = w.Info(b.ctx, "")
		if err != nil || info.Pod == nil {
			t.Errorf("%+v, %v", info, err)
		}
		w.Want(nil)
		time.Sleep(3 * time.Second)
		if _, err := w.Info(b.ctx, "a"); !errors.Is(err, apierr.ErrNotFound) {
			t.Errorf("gone: %v", err)
		}
	})
}

// flaky is a runtime whose methods fail on demand.
type flaky struct {
	runtime.Runtime
	stop  func() error
	start func() error
}

func (f *flaky) StopContainer(ctx context.Context, sb, id string, sig syscall.Signal, grace time.Duration) (runtime.Container, error) {
	if err := f.stop(); err != nil {
		return runtime.Container{}, err
	}
	return f.Runtime.StopContainer(ctx, sb, id, sig, grace)
}

func (f *flaky) StartContainer(ctx context.Context, sb string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	c, err := f.Runtime.StartContainer(ctx, sb, cfg)
	if ferr := f.start(); ferr != nil {
		return runtime.Container{}, ferr
	}
	return c, err
}

func TestRuntimeFails(t *testing.T) {
	inBubble(t, func(b *bed) {
		times := 2
		b.kill()
		b.hook = func(r runtime.Runtime) runtime.Runtime {
			fail := func() error {
				times--
				if times >= 0 {
					return errors.New("it is ill")
				}
				return nil
			}
			return &flaky{r, fail, func() error { return nil }}
		}
		b.start()
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		synctest.Wait()
		w.Want(deleted(b.stored(p), 30))
		time.Sleep(5 * time.Second)
		if !b.had("0s Warning FailedKillPod: error killing pod: stop container \"a\": it is ill") || !b.had("1s Warning FailedKillPod") {
			t.Errorf("events %v", b.events)
		}
		b.removed(p, w)
	})
	inBubble(t, func(b *bed) { // a start that succeeded although it returned an error
		b.kill()
		once := true
		b.hook = func(r runtime.Runtime) runtime.Runtime {
			return &flaky{r, func() error { return nil }, func() error {
				if once {
					once = false
					return errors.New("no answer")
				}
				return nil
			}}
		}
		b.start()
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		b.run(p)
		b.is(p, "Pending | a CreateContainerError")
		time.Sleep(5 * time.Second)
		b.is(p, "Running Ready | a Running ready")
	})
	inBubble(t, func(b *bed) { // the network of a noded that has just started
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		b.run(p)
		b.is(p, "Running Ready | a Running ready")
		b.net.fail = apierr.Unavailable("not configured yet")
		b.forget()
		b.restart(b.stored(p))
		time.Sleep(3 * time.Second)
		b.happened()
		b.is(p, "Running Ready | a Running ready")
		if b.status(p).PodIP == "" {
			t.Error("the address is forgotten")
		}
	})
}

func TestOOMKilledEvent(t *testing.T) {
	limit := corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}}
	for _, tt := range []struct {
		name   string
		want   string
		change func(*corev1.PodSpec)
	}{
		{"limit of the container", "its limit is 64Mi", func(s *corev1.PodSpec) { s.Containers[0].Resources = limit }},
		{"limit of the pod", "the limit of its pod is 64Mi", func(s *corev1.PodSpec) { s.Resources = &limit }},
		{"no limit", "it has no limit, and the node had no memory left for pods", func(*corev1.PodSpec) {}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(corev1.RestartPolicyNever, con("a", "serve"))
				tt.change(&p.Spec)
				w := b.run(p)
				b.is(p, "Running Ready | a Running ready")
				w.Event(runtime.Event{Kind: runtime.ContainerExited, Container: runtime.Container{
					ID: "a-0", Name: "a", State: runtime.Exited, ExitCode: 137, OOMKilled: true,
				}})
				b.is(p, "Failed | a OOMKilled/137")
				if !b.had("Container a was killed because it ran out of memory; " + tt.want) {
					t.Errorf("no Event says %q", tt.want)
				}
			})
		})
	}
}
