package podworker

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/fakeruntime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// bed is a node for workers: it has a real Fake runtime and keeps the rest in memory.
type bed struct {
	t    *testing.T
	host *fakeruntime.Host
	rt   *fakeruntime.Runtime
	node *Node
	net  *fakeNetwork
	imgs *fakeImages
	cl   *fakeCluster
	hook func(runtime.Runtime) runtime.Runtime // wraps the runtime, if set

	mu      sync.Mutex
	began   time.Time
	seen    map[string][]string // statuses by pod, in words
	last    map[string]*corev1.PodStatus
	gone    map[string]bool
	pending bool
	events  []string
	workers map[string]*Worker
	cancel  context.CancelFunc
	ctx     context.Context
	group   sync.WaitGroup
}

// inBubble runs a test with a fake clock.
func inBubble(t *testing.T, f func(b *bed)) {
	t.Helper()
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		b := newBed(t, dir)
		f(b)
		b.end()
	})
}

func newBed(t *testing.T, dir string) *bed {
	b := &bed{
		t: t, began: time.Now(), seen: map[string][]string{}, last: map[string]*corev1.PodStatus{}, gone: map[string]bool{},
		net:  &fakeNetwork{pods: map[string]bool{}},
		imgs: &fakeImages{have: map[string]bool{"img": true, "img2": true}, ran: map[images.Template]images.Image{}},
		cl:   &fakeCluster{maps: map[string]*corev1.ConfigMap{}, secrets: map[string]*corev1.Secret{}},
	}
	b.host = fakeruntime.NewHost(programs(b))
	b.node = &Node{
		Name: "n1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Dir: filepath.Join(dir, "pods"),
		LogDir:  filepath.Join(dir, "logs"),
		Network: b.net, Images: b.imgs, Volumes: fakeVolumes{dir}, Slots: NewSlots(4), Cluster: b.cl,
		Log: slog.New(slog.DiscardHandler), Report: b.report, Event: b.event,
		Pending: func(*corev1.Pod) bool { b.mu.Lock(); defer b.mu.Unlock(); return b.pending },
	}
	b.start()
	return b
}

// programs returns the programs in the test's images.
func programs(b *bed) map[string]fakeruntime.Program {
	term := func(p *fakeruntime.Proc) {
		for {
			select {
			case s := <-p.Signals:
				if s == syscall.SIGTERM {
					return
				}
			case <-p.Killed:
				return
			}
		}
	}
	wait := func(p *fakeruntime.Proc, d string) bool {
		length, err := time.ParseDuration(d)
		if err != nil {
			return false
		}
		select {
		case <-time.After(length):
			return true
		case <-p.Signals:
		case <-p.Killed:
		}
		return false
	}
	return map[string]fakeruntime.Program{
		"serve": func(p *fakeruntime.Proc) int { term(p); b.note("down " + name(p)); return 0 },
		"slow": func(p *fakeruntime.Proc) int {
			term(p)
			time.Sleep(5 * time.Second)
			b.note("down " + name(p))
			return 0
		},
		"linger": func(p *fakeruntime.Proc) int { term(p); time.Sleep(1500 * time.Millisecond); return 0 },
		"deaf":   func(p *fakeruntime.Proc) int { <-p.Killed; b.note("killed " + name(p)); return 0 },
		"true":   func(p *fakeruntime.Proc) int { b.note("true " + name(p)); return 0 },
		"false":  func(p *fakeruntime.Proc) int { fmt.Fprintln(p.Stderr, "last words"); return 1 },
		"run":    func(p *fakeruntime.Proc) int { wait(p, p.Args[1]); return len(p.Args) - 2 }, // run 10s [fail]
		"exists": func(p *fakeruntime.Proc) int { return b.exists(p.Args[1]) },
		"hang":   func(p *fakeruntime.Proc) int { <-p.Killed; return 0 },
	}
}

func name(p *fakeruntime.Proc) string {
	for _, e := range p.Env {
		if v, ok := strings.CutPrefix(e, "NAME="); ok {
			return v
		}
	}
	return "?"
}

// exists reports whether the test has set a switch by creating a ConfigMap.
func (b *bed) exists(name string) int {
	if _, ok := b.cl.ConfigMap("switch", name); ok {
		return 0
	}
	return 1
}

func (b *bed) set(name string, on bool) {
	b.cl.mu.Lock()
	defer b.cl.mu.Unlock()
	delete(b.cl.maps, "switch/"+name)
	if on {
		b.cl.maps["switch/"+name] = &corev1.ConfigMap{}
	}
}

// start starts noded: it lists the existing sandboxes and forwards events.
func (b *bed) start() {
	b.rt = b.host.Open()
	b.node.Runtime = b.rt
	if b.hook != nil {
		b.node.Runtime = b.hook(b.rt)
	}
	b.workers = map[string]*Worker{}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	events := b.rt.Events()
	b.group.Go(func() {
		for e := range events {
			b.mu.Lock()
			w := b.workers[e.SandboxID]
			b.mu.Unlock()
			if w != nil {
				w.Event(e)
			}
		}
	})
}

// kill ends noded; the machine keeps running.
func (b *bed) kill() {
	b.cancel()
	b.rt.Close()
	b.group.Wait()
}

// restart kills noded and starts it with the same pods, as a checkpoint would.
func (b *bed) restart(pods ...*corev1.Pod) {
	b.kill()
	b.start()
	for _, p := range pods {
		b.run(p)
	}
	synctest.Wait()
}

// reboot simulates a power failure of the machine: only files survive.
func (b *bed) reboot(pods ...*corev1.Pod) {
	b.kill()
	b.clear()
	b.net.pods = map[string]bool{}
	b.start()
	for _, p := range pods {
		b.run(p)
	}
	synctest.Wait()
}

func (b *bed) clear() {
	rt := b.host.Open()
	defer rt.Close()
	list, err := rt.List(context.Background())
	if err != nil {
		b.t.Fatal(err)
	}
	for _, sb := range list {
		if err := rt.RemoveSandbox(context.Background(), sb.ID); err != nil {
			b.t.Fatal(err)
		}
	}
}

func (b *bed) end() {
	b.kill()
	b.clear()
}

// run creates a pod's worker, as package node does.
func (b *bed) run(pod *corev1.Pod) *Worker {
	list, err := b.rt.List(b.ctx)
	if err != nil {
		b.t.Fatal(err)
	}
	var found *runtime.Sandbox
	for i := range list {
		if list[i].ID == string(pod.UID) {
			found = &list[i]
		}
	}
	w := New(b.node, pod, found)
	b.mu.Lock()
	b.workers[string(pod.UID)] = w
	b.mu.Unlock()
	b.group.Go(func() { w.Run(b.ctx) })
	return w
}

func (b *bed) note(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.events = append(b.events, fmt.Sprintf("%v %s", time.Since(b.began).Round(time.Millisecond), text))
}

func (b *bed) event(_ *corev1.Pod, kind, reason, message string) {
	b.note(fmt.Sprintf("%s %s: %s", kind, reason, message))
}

func (b *bed) report(pod *corev1.Pod, st *corev1.PodStatus, terminated bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	uid := string(pod.UID)
	b.last[uid] = st.DeepCopy()
	b.gone[uid] = terminated
	text := words(st)
	if list := b.seen[uid]; len(list) == 0 || list[len(list)-1] != text {
		b.seen[uid] = append(b.seen[uid], text)
	}
}

// stored returns the pod as the API has it after its newest status arrived.
func (b *bed) stored(pod *corev1.Pod) *corev1.Pod {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := pod.DeepCopy()
	if st := b.last[string(pod.UID)]; st != nil {
		out.Status = *st.DeepCopy()
	}
	return out
}

func (b *bed) status(pod *corev1.Pod) *corev1.PodStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	st := b.last[string(pod.UID)]
	if st == nil {
		b.t.Fatal("no status was reported")
	}
	return st
}

// con returns a container of the test image.
func con(name string, args ...string) corev1.Container {
	return corev1.Container{
		Name: name, Image: "img", Command: args, ImagePullPolicy: corev1.PullIfNotPresent,
		Env: []corev1.EnvVar{{Name: "NAME", Value: name}}, TerminationMessagePath: "/dev/termination-log",
	}
}

func side(name string, args ...string) corev1.Container {
	c := con(name, args...)
	always := corev1.ContainerRestartPolicyAlways
	c.RestartPolicy = &always
	return c
}

func podOf(policy corev1.RestartPolicy, list ...corev1.Container) *corev1.Pod {
	grace := int64(30)
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p", UID: types.UID("uid-1"), Generation: 1},
		Spec:       corev1.PodSpec{RestartPolicy: policy, Containers: list, TerminationGracePeriodSeconds: &grace},
		Status:     corev1.PodStatus{Phase: corev1.PodPending, QOSClass: corev1.PodQOSBestEffort},
	}
}

// deleted returns the pod with a deletion timestamp and the grace period.
func deleted(p *corev1.Pod, grace int64) *corev1.Pod {
	out := p.DeepCopy()
	now := metav1.Now()
	out.DeletionTimestamp = &now
	out.DeletionGracePeriodSeconds = &grace
	out.Generation++
	return out
}
