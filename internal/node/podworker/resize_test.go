package podworker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
)

// quantities parses a list such as "cpu=1 memory=1Gi".
func quantities(text string) corev1.ResourceList {
	out := corev1.ResourceList{}
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		out[corev1.ResourceName(name)] = resource.MustParse(value)
	}
	return out
}

// amounts returns equal requests and limits.
func amounts(text string) corev1.ResourceRequirements {
	return corev1.ResourceRequirements{Requests: quantities(text), Limits: quantities(text)}
}

func sized(c corev1.Container, text string, restartFor ...corev1.ResourceName) corev1.Container {
	c.Resources = amounts(text)
	for _, name := range restartFor {
		c.ResizePolicy = append(c.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: name, RestartPolicy: corev1.RestartContainer})
	}
	return c
}

// resizedTo returns the pod with other resources for its containers, in order.
func resizedTo(p *corev1.Pod, sizes ...string) *corev1.Pod {
	p = p.DeepCopy()
	p.Generation++
	for i, text := range sizes {
		allContainers(p)[i].Resources = amounts(text)
	}
	return p
}

// cgroups is a runtime for one pod that enforces the rule of cgroup v1: no container has more CPU than its
// pod.
type cgroups struct {
	runtime.Runtime
	mu     sync.Mutex
	limits map[string]runtime.Resources // by ID; that of the pod is ""
	used   uint64
}

func withCgroups(b *bed) *cgroups {
	g := &cgroups{Runtime: b.rt, limits: map[string]runtime.Resources{}}
	b.node.Runtime = g
	b.node.Cgroups = g
	b.hook = func(rt runtime.Runtime) runtime.Runtime { g.Runtime = rt; return g }
	return g
}

func (g *cgroups) set(ctx context.Context, id string, r runtime.Resources) error {
	list, err := g.List(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	next := maps.Clone(g.limits)
	next[id] = r
	for _, sb := range list {
		for _, c := range sb.Containers {
			if c.State != runtime.Running {
				delete(next, c.ID)
			}
		}
	}
	for _, l := range next {
		if pod := next[""].CPUQuota; pod > 0 && l.CPUQuota > pod {
			return errors.New("invalid argument")
		}
	}
	g.limits = next
	return err
}

func (g *cgroups) StartSandbox(ctx context.Context, cfg runtime.SandboxConfig) (runtime.Sandbox, error) {
	if err := g.set(ctx, "", cfg.Resources); err != nil {
		return runtime.Sandbox{}, err
	}
	return g.Runtime.StartSandbox(ctx, cfg)
}

func (g *cgroups) StartContainer(ctx context.Context, pod string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	if err := g.set(ctx, cfg.ID, cfg.Resources); err != nil {
		return runtime.Container{}, &runtime.StartError{Message: err.Error()}
	}
	return g.Runtime.StartContainer(ctx, pod, cfg)
}

func (g *cgroups) UpdateSandbox(ctx context.Context, _ string, r runtime.Resources) error {
	return g.set(ctx, "", r)
}

func (g *cgroups) UpdateContainer(ctx context.Context, _, id string, r runtime.Resources) error {
	return g.set(ctx, id, r)
}

func (g *cgroups) Cgroup(string) (stats.Usage, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return stats.Usage{WorkingSet: g.used}, nil
}

func (g *cgroups) HugePages() map[int64]int64 {
	return map[int64]int64{2 << 20: 1 << 30, 1 << 30: 1 << 30}
}

func (g *cgroups) use(bytes uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.used = bytes
}

// are compares the limits in millicores and MiB, the pod's first, and the resize conditions after a minute.
func (g *cgroups) are(b *bed, p *corev1.Pod, want string) {
	b.t.Helper()
	time.Sleep(time.Minute)
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	var got []string
	for _, id := range sortedKeys(g.limits) {
		got = append(got, fmt.Sprintf("%s=%d/%d", id, max(g.limits[id].CPUQuota, 0)/100, max(g.limits[id].Memory, 0)>>20))
	}
	for _, c := range b.status(p).Conditions {
		if strings.HasPrefix(string(c.Type), "PodResize") {
			got = append(got, string(c.Type)+":"+c.Reason)
		}
	}
	if text := strings.Join(got, " "); text != want {
		b.t.Errorf("limits\n     %s\nwant %s", text, want)
	}
}

func TestResize(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=100m memory=64Mi"),
			sized(con("b", "serve"), "cpu=10m memory=8Mi"))
		w := b.run(p)
		g.are(b, p, "=110/72 a-0=100/64 b-0=10/8")
		w.Want(resizedTo(p, "cpu=10m memory=16Mi", "cpu=900m memory=32Mi"))
		g.are(b, p, "=910/48 a-0=10/16 b-0=900/32")
		p = resizedTo(p, "cpu=20m memory=128Mi", "cpu=30m memory=0")
		w.Want(p)
		g.are(b, p, "=50/0 a-0=20/128 b-0=30/0")
		st := b.status(p)
		if c := st.ContainerStatuses[0]; c.Resources.Limits.Cpu().String() != "20m" || c.AllocatedResources.Memory().String() != "128Mi" ||
			st.AllocatedResources.Cpu().String() != "50m" || b.count("Pod resize completed") != 2 {
			t.Errorf("status %v after %v", st, b.events)
		}
		inEffect := func(want corev1.ResourceRequirements) {
			t.Helper()
			if got := b.status(p).Resources; !equality.Semantic.DeepEqual(got, &want) {
				t.Errorf("the pod has %v, want %v", got, want)
			}
		}
		before := corev1.ResourceRequirements{Requests: quantities("cpu=50m memory=128Mi"), Limits: quantities("cpu=50m")}
		inEffect(before)
		b.restart(b.stored(p)) // the totals do not become pod-level resources
		g.are(b, p, "=50/0 a-0=20/128 b-0=30/0")
		g.use(40 << 20)
		b.workers["uid-1"].Want(resizedTo(p, "cpu=20m memory=16Mi", "cpu=30m memory=16Mi"))
		g.are(b, p, "=50/0 a-0=20/128 b-0=30/0 PodResizeInProgress:Error")
		inEffect(before)
		g.use(0)
		g.are(b, p, "=50/32 a-0=20/16 b-0=30/16")
		inEffect(amounts("cpu=50m memory=32Mi"))
	})
}

// Container b keeps the first resize from completing. Meanwhile a grows, and then cannot shrink.
func TestUnfinishedResizesFreeNoQuota(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=10m memory=16Mi"),
			sized(con("b", "serve"), "cpu=10m memory=64Mi"))
		w := b.run(p)
		g.are(b, p, "=20/80 a-0=10/16 b-0=10/64")
		g.use(40 << 20)
		w.Want(resizedTo(p, "cpu=1 memory=1Gi", "cpu=10m memory=16Mi"))
		g.are(b, p, "=1010/1040 a-0=1000/1024 b-0=10/64 PodResizeInProgress:Error")
		p = resizedTo(p, "cpu=10m memory=16Mi", "cpu=10m memory=16Mi")
		w.Want(p)
		g.are(b, p, "=1010/1040 a-0=1000/1024 b-0=10/64 PodResizeInProgress:Error")
		charged := func(want string) {
			t.Helper()
			requests, limits := podspec.Held(&corev1.Pod{Spec: p.Spec, Status: *b.status(p)})
			if got := (corev1.ResourceRequirements{Requests: requests, Limits: limits}); !equality.Semantic.DeepEqual(got, amounts(want)) {
				t.Errorf("a quota charges %v, want %s", &got, want)
			}
		}
		charged("cpu=1010m memory=1040Mi")
		g.use(0)
		g.are(b, p, "=20/32 a-0=10/16 b-0=10/16")
		charged("cpu=20m memory=32Mi")
	})
}

// The containers end with 0, and must restart although the policy is OnFailure, and without a back-off.
func TestResizeWithRestart(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyOnFailure, sized(con("a", "slow"), "cpu=100m memory=64Mi", corev1.ResourceCPU))
		w := b.run(p)
		g.are(b, p, "=100/64 a-0=100/64")
		w.Want(resizedTo(p, "cpu=100m memory=32Mi"))
		g.are(b, p, "=100/32 a-0=100/32")
		w.Want(resizedTo(p, "cpu=200m memory=32Mi"))
		g.are(b, p, "=200/32 a-1=200/32")
		w.Want(resizedTo(p, "cpu=50m memory=16Mi"))
		g.are(b, p, "=50/16 a-2=50/16")
		if b.had("BackOff") || b.had("ResizeError") || strings.Contains(fmt.Sprint(b.seen), "| a Completed") {
			t.Errorf("happened %v; statuses %v", b.events, b.seen)
		}
		w.Want(nil)
		time.Sleep(time.Minute)
	})
}

func TestResizeInitContainer(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=10m memory=8Mi"))
		p.Spec.InitContainers = []corev1.Container{sized(con("i", "serve"), "cpu=20m memory=16Mi")}
		w := b.run(p)
		g.are(b, p, "=20/16 i-0=20/16")
		w.Want(resizedTo(p, "cpu=30m memory=32Mi"))
		g.are(b, p, "=30/32 i-0=30/32")
	})
}

func TestResizePod(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"), sized(con("b", "serve"), "cpu=10m", corev1.ResourceMemory))
		to := func(text string) *corev1.Pod {
			p = resizedTo(p)
			p.Spec.Resources = new(amounts(text))
			return p
		}
		has := func(granted, applied string) {
			t.Helper()
			if st := b.status(p); st.AllocatedResources.Memory().String() != granted || st.Resources.Limits.Memory().String() != applied {
				t.Errorf("granted %v, applied %v", st.AllocatedResources, st.Resources)
			}
		}
		w := b.run(to("cpu=100m memory=64Mi"))
		g.are(b, p, "=100/64 a-0=100/64 b-0=10/64")
		has("64Mi", "64Mi")
		w.Want(to("cpu=50m memory=64Mi"))
		g.are(b, p, "=50/64 a-0=50/64 b-0=10/64")
		w.Want(to("cpu=200m memory=128Mi"))
		g.are(b, p, "=200/128 a-0=200/128 b-1=10/128")

		p.Spec.Containers[1].ResizePolicy = nil
		g.use(40 << 20)
		w.Want(to("cpu=200m memory=32Mi"))
		g.are(b, p, "=200/128 a-0=200/128 b-1=10/128 PodResizeInProgress:Error")
		has("32Mi", "128Mi")
		if !b.had("memory limit (33554432) below current usage") {
			t.Errorf("happened %v", b.events)
		}
		b.restart(b.stored(p))
		b.workers["uid-1"].Want(p)
		g.are(b, p, "=200/128 a-0=200/128 b-1=10/128 PodResizeInProgress:Error")
		g.use(20 << 20)
		g.are(b, p, "=200/32 a-0=200/32 b-1=10/32")
		has("32Mi", "32Mi")
	})
}

// Neither a restart of the container nor of noded nor of the machine grants a resize.
func TestPendingResize(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, sized(con("a", "run", "100s"), "cpu=100m memory=64Mi"))
		w := b.run(p)
		g.are(b, p, "=100/64 a-0=100/64")
		w.WantPending(p, Pending{corev1.PodReasonInfeasible, "no room"})
		g.are(b, p, "=100/64 a-1=100/64 PodResizePending:Infeasible")
		p = resizedTo(b.stored(p), "cpu=100m memory=1Gi")
		b.restart(p)
		g.are(b, p, "=100/64 a-1=100/64 PodResizePending:Deferred")
		clear(g.limits)
		b.reboot(p)
		g.are(b, p, "=100/64 a-2=100/64 PodResizePending:Deferred")
		b.workers["uid-1"].Want(p)
		time.Sleep(time.Second)
		if c := b.status(p).ContainerStatuses[0]; c.Resources.Limits.Memory().String() != "1Gi" {
			t.Errorf("status %v", c)
		}
	})
}

func TestHugePages(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "hugepages-2Mi=4Mi"), con("b", "serve"))
		b.run(p)
		synctest.Wait()
		for id, want := range map[string]int64{"": 4 << 20, "a-0": 4 << 20, "b-0": 0} {
			if got := g.limits[id].HugePages; !maps.Equal(got, map[int64]int64{2 << 20: want, 1 << 30: 0}) {
				t.Errorf("the limits of %q are %v", id, got)
			}
		}
		for medium, want := range map[corev1.StorageMedium]int64{"HugePages": 2 << 20, "HugePages-2048Ki": 2 << 20, "HugePages-1Gi": 0} {
			if got, err := pageSize(&p.Spec, medium); got != want || (err != nil) != (want == 0) {
				t.Errorf("medium %s: %d, %v", medium, got, err)
			}
		}
	})
}

func TestPodLevelDefaults(t *testing.T) {
	p := podOf(corev1.RestartPolicyAlways, sized(con("a"), "memory=100Mi"), con("b"))
	p.Spec.Resources = new(amounts("memory=300Mi"))
	p.Status.QOSClass = corev1.PodQOSBurstable
	a := oomScore(p, &p.Spec.Containers[0], 1000<<20)
	b := oomScore(p, &p.Spec.Containers[1], 1000<<20)
	if a != 800 || b != 900 {
		t.Errorf("the scores are %d and %d", a, b)
	}
	w, _ := lone(t, p)
	for name, want := range map[string]string{"memory": "314572800", "cpu": "4", "ephemeral-storage": "21474836480", "hugepages-2Mi": "0"} {
		ref := &corev1.ResourceFieldSelector{Resource: "limits." + name}
		if got, err := sourcesOf(t, w).downward.resource(&p.Spec.Containers[1], ref); got != want {
			t.Errorf("limits.%s: %q, %v; want %s", name, got, err, want)
		}
	}
}
