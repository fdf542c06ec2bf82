// Package upgrade tests two versions of Wherry beside each other: an upgrade of a cluster, machine
// by machine, and the way back, with pods that keep running and clients that keep writing. `make
// test-upgrade` builds both versions and runs the test. The newer programs support one more level
// than a normal build, so that there is always an upgrade to finish.
package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const (
	patience = 3 * time.Minute // the time limit for every condition
	image    = "example.test/busybox:1"
)

var members, nodes = []string{"c1", "c2", "c3"}, []string{"n1", "n2"}

// bed is a cluster that began with the older version.
type bed struct {
	*testbed.Testbed
	t        *testing.T
	old, new string // directories of programs
	kube     *kubernetes.Clientset
	writer   *writer
	running  map[string]string // the containers of the pods that must not notice anything
}

func TestUpgrade(t *testing.T) {
	b := newBed(t)
	b.pods("stays")

	b.install(b.new, members...)
	b.eventually(func() error {
		out, err := b.Exec(t.Context(), testbed.Client, filepath.Join(b.new, "wherry"), "cluster", "upgrade", "--finish")
		if said := fmt.Sprint(out, err); err == nil || !strings.Contains(said, "node n1 supports only level") {
			return fmt.Errorf("--finish with older nodes: %s", said)
		}
		return nil
	})
	b.install(b.new, nodes...)
	t.Log("upgraded")
	b.pods("late") // with the new podshim, which the older noded has to work with
	b.install(b.old, nodes...)
	b.install(b.old, members...)
	t.Log("went back")
	b.install(b.new, members...)
	b.install(b.new, nodes...)
	t.Log("upgraded again")

	before := b.wherry("cluster", "upgrade")
	t.Logf("before the upgrade is finished:\n%s", before)
	b.wherry("cluster", "upgrade", "--finish")
	after := b.wherry("cluster", "upgrade")
	t.Logf("after it:\n%s", after)
	if !strings.Contains(before, "--finish") || strings.Contains(after, "--finish") {
		t.Fatal("--finish did not raise the level")
	}
	b.refuses("c1")
	b.unnoticed()
	b.writer.check(b)
}

func newBed(t *testing.T) *bed {
	b := &bed{t: t, old: os.Getenv("WHERRY_OLD_BIN"), new: os.Getenv("WHERRY_BIN")}
	if b.old == "" || b.new == "" {
		t.Skip("$WHERRY_OLD_BIN and $WHERRY_BIN must name the programs of two versions; `make suite NAME=upgrade` sets both")
	}
	dir, err := os.MkdirTemp("", "wherry-upgrade-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute)
		defer cancel()
		if t.Failed() && b.Testbed != nil {
			b.logs()
		}
		if err := errors.Join(testbed.Down(ctx, dir, "upgrade"), os.RemoveAll(dir)); err != nil {
			t.Error(err)
		}
	})
	b.Testbed, err = testbed.Up(t.Context(), testbed.Options{
		Name: "upgrade", Dir: dir, Bin: b.old, Init: filepath.Join(b.new, "wherry"), Members: len(members), Nodes: len(nodes),
		ReadyTimeout: patience,
	})
	if err != nil {
		t.Fatal(err)
	}
	busybox, err := testimage.Busybox()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "images.tar")
	err = testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{image: busybox})
	if err := errors.Join(err, b.Load(t.Context(), file)); err != nil {
		t.Fatal(err)
	}
	config, err := b.RESTConfig(testbed.Client, "")
	if err != nil {
		t.Fatal(err)
	}
	if b.kube, err = kubernetes.NewForConfig(config); err != nil {
		t.Fatal(err)
	}
	b.writer = startWriter(t, b.kube)
	return b
}

func (b *bed) eventually(ok func() error) {
	b.t.Helper()
	testkit.Eventually(b.t, patience, ok)
}

// wherry runs a command of today's version on the client.
func (b *bed) wherry(args ...string) (out string) {
	b.t.Helper()
	b.eventually(func() (err error) {
		out, err = b.Exec(b.t.Context(), testbed.Client, append([]string{filepath.Join(b.new, "wherry")}, args...)...)
		return err
	})
	return out
}

// pod creates a pod on a node, unless it exists.
func (b *bed) pod(name, node string) {
	b.t.Helper()
	zero := int64(0)
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PodSpec{
			NodeName: node, TerminationGracePeriodSeconds: &zero, Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			Containers: []corev1.Container{{Name: "main", Image: image, Command: []string{"sleep", "1000000"}}},
		},
	}
	b.eventually(func() error {
		_, err := b.kube.CoreV1().Pods("default").Create(b.t.Context(), p, metav1.CreateOptions{})
		if err != nil {
			_, err = b.kube.CoreV1().Pods("default").Get(b.t.Context(), name, metav1.GetOptions{})
		}
		return err
	})
}

// containers returns the container and restart count of each pod, which must all be ready.
func (b *bed) containers() (map[string]string, error) {
	pods, err := b.kube.CoreV1().Pods("default").List(b.t.Context(), metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for _, p := range pods.Items {
		if len(p.Status.ContainerStatuses) != 1 || !p.Status.ContainerStatuses[0].Ready {
			return nil, fmt.Errorf("pod %s is not ready: %+v", p.Name, p.Status)
		}
		c := p.Status.ContainerStatuses[0]
		out[p.Name] = fmt.Sprintf("%s, %d restarts", c.ContainerID, c.RestartCount)
	}
	return out, nil
}

// pods starts pods on both nodes. From then on, they must keep running.
func (b *bed) pods(name string) {
	b.t.Helper()
	for _, node := range nodes {
		b.pod(name+"-"+node, node)
	}
	b.eventually(func() (err error) {
		b.running, err = b.containers()
		return err
	})
}

// unnoticed checks that the pods are still running in the same containers.
func (b *bed) unnoticed() {
	b.t.Helper()
	b.eventually(func() error {
		now, err := b.containers()
		if err == nil && !maps.Equal(now, b.running) {
			err = fmt.Errorf("the pods have %v, and had %v", now, b.running)
		}
		return err
	})
}

// install replaces the programs of hosts, one after the other. After each, the cluster must accept
// writes, start a pod on each node and delete it, and the other pods must be unaffected.
func (b *bed) install(bin string, hosts ...string) {
	b.t.Helper()
	for _, host := range hosts {
		ctx := b.t.Context()
		if err := errors.Join(b.Install(ctx, host, bin), b.Stop(ctx, host, ""), b.Start(ctx, host, "")); err != nil {
			b.t.Fatal(err)
		}
		had := b.writer.count.Load()
		for _, node := range nodes {
			b.pod("new-"+node, node)
		}
		b.eventually(func() error {
			now, err := b.containers()
			if err == nil && (now["new-n1"] == "" || now["new-n2"] == "") {
				err = fmt.Errorf("after %s got %s, only these pods run: %v", host, bin, now)
			}
			return err
		})
		b.eventually(func() error {
			for _, node := range nodes {
				if err := b.kube.CoreV1().Pods("default").Delete(ctx, "new-"+node, metav1.DeleteOptions{}); err == nil {
					return fmt.Errorf("pod new-%s is still there", node)
				} else if !strings.Contains(err.Error(), "not found") {
					return err
				}
			}
			return nil
		})
		b.eventually(func() error {
			if now := b.writer.count.Load(); now < had+5 {
				return fmt.Errorf("%d writes were acknowledged since %s has %s: %v", now-had, host, bin, b.writer.last.Load())
			}
			return nil
		})
		b.unnoticed()
	}
}

// refuses starts the older controld on the data of a finished upgrade. The program must stop and
// leave the data unchanged.
func (b *bed) refuses(host string) {
	b.t.Helper()
	ctx := b.t.Context()
	if err := errors.Join(b.Install(ctx, host, b.old), b.Stop(ctx, host, "")); err != nil {
		b.t.Fatal(err)
	}
	if err := b.Start(ctx, host, ""); err == nil || !strings.Contains(err.Error(), "this version is too old") {
		b.t.Errorf("the older controld on the data of a finished upgrade: %v", err)
	}
	if err := errors.Join(b.Install(ctx, host, b.new), b.Start(ctx, host, "")); err != nil {
		b.t.Fatal(err)
	}
}

// logs prints the last lines of each daemon's log.
func (b *bed) logs() {
	for _, host := range append(append([]string{}, members...), nodes...) {
		var text strings.Builder
		if err := b.Logs(host, &text); err != nil {
			b.t.Log(err)
			continue
		}
		all := text.String()
		b.t.Logf("%s:\n%s", host, all[max(0, len(all)-8<<10):])
	}
}

// writer creates ConfigMaps named w-1, w-2 … and records which of them were acknowledged.
type writer struct {
	kube  *kubernetes.Clientset
	acked []int
	count atomic.Int64
	last  atomic.Value // the last error
	end   func()       // stops the writer and waits for it
}

func startWriter(t *testing.T, kube *kubernetes.Clientset) *writer {
	ctx, cancel := context.WithCancel(t.Context())
	w, done := &writer{kube: kube}, make(chan struct{})
	w.end = func() { cancel(); <-done }
	go func() { defer close(done); w.run(ctx) }()
	t.Cleanup(w.end)
	return w
}

func (w *writer) run(ctx context.Context) {
	for i := 1; ctx.Err() == nil; i++ {
		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err := w.kube.CoreV1().ConfigMaps("default").Create(limited,
			&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "w-" + strconv.Itoa(i)}}, metav1.CreateOptions{})
		cancel()
		if err == nil {
			w.acked = append(w.acked, i)
			w.count.Add(1)
		} else {
			w.last.Store(err.Error())
		}
		select {
		case <-ctx.Done():
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// check stops the writer and verifies through each member that every acknowledged write is there.
func (w *writer) check(b *bed) {
	b.t.Helper()
	w.end()
	for _, member := range members {
		config, err := b.RESTConfig(testbed.Client, member)
		if err != nil {
			b.t.Fatal(err)
		}
		kube, err := kubernetes.NewForConfig(config)
		if err != nil {
			b.t.Fatal(err)
		}
		has := map[string]bool{}
		b.eventually(func() error {
			list, err := kube.CoreV1().ConfigMaps("default").List(b.t.Context(), metav1.ListOptions{})
			if err != nil {
				return err
			}
			for _, c := range list.Items {
				has[c.Name] = true
			}
			return nil
		})
		for _, i := range w.acked {
			if !has["w-"+strconv.Itoa(i)] {
				b.t.Errorf("write %d of %d was acknowledged and is not on %s", i, len(w.acked), member)
			}
		}
	}
	b.t.Logf("%d writes acknowledged, all there", len(w.acked))
}
