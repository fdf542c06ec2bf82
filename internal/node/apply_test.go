package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/runtime/fakeruntime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestRecreatedPodIsGone checks that a pod is removed when only the deletion of its successor is sent: an
// update has just the newest change of each name.
func TestRecreatedPodIsGone(t *testing.T) {
	n := New(Config{Name: "n1"}, Parts{Log: slog.New(slog.DiscardHandler)})
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web", UID: "first"}}
	n.Apply(nodelink.Update{Revision: 1, Put: []api.Object{pod}})
	if n.pods.pods["first"] == nil {
		t.Fatal("the pod was not added")
	}
	n.Apply(nodelink.Update{Revision: 4,
		Remove: []*internalv1.ObjectName{{Resource: "pods", Namespace: "demo", Name: "web", Uid: "second"}}})
	if len(n.pods.pods)+len(n.cache.objects) != 0 {
		t.Errorf("the node still has %v", n.cache.objects)
	}
}

func devicesAt(t *testing.T, dir string) *devices.Manager {
	t.Helper()
	m, err := devices.Open(devices.Config{File: filepath.Join(dir, "devices")})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// TestDeletedPodMakesRoom checks that a new pod gets the host port of a pod that the same update deletes.
func TestDeletedPodMakesRoom(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		imgs, err := images.Open(images.Config{Dir: filepath.Join(dir, "images")})
		if err != nil {
			t.Fatal(err)
		}
		rt := fakeruntime.NewHost(nil).Open()
		n := New(Config{Name: "n1", DataDir: dir, LogDir: filepath.Join(dir, "logs")}, Parts{
			Runtime: rt, Images: imgs, Devices: devicesAt(t, dir), Log: slog.New(slog.DiscardHandler),
		})
		ctx, cancel := context.WithCancel(t.Context())
		n.pods.running = ctx
		pod := func(name string) *corev1.Pod {
			return &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, UID: types.UID(name)},
				Spec: corev1.PodSpec{HostNetwork: true, Containers: []corev1.Container{{
					Name: "c", Image: "none", ImagePullPolicy: corev1.PullNever,
					Ports: []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}},
				}}},
			}
		}
		phase := func(name string) corev1.PodPhase {
			synctest.Wait()
			n.pods.mu.Lock()
			defer n.pods.mu.Unlock()
			if st := n.pods.statuses[name]; st != nil {
				return st.Phase
			}
			return ""
		}
		n.Apply(nodelink.Update{Revision: 1, Put: []api.Object{pod("a"), pod("b")}})
		a := phase("a")
		b := phase("b")
		if a != corev1.PodPending || b != corev1.PodFailed {
			t.Errorf("two pods with the same port are %q and %q", a, b)
		}
		gone := &internalv1.ObjectName{Resource: "pods", Namespace: "demo", Name: "a", Uid: "a"}
		n.Apply(nodelink.Update{Revision: 2, Put: []api.Object{pod("c")}, Remove: []*internalv1.ObjectName{gone}})
		if c := phase("c"); c != corev1.PodPending {
			t.Errorf("the pod that replaces the deleted one is %q", c)
		}
		cancel()
		n.pods.group.Wait()
		if err := errors.Join(rt.Close(), imgs.Close()); err != nil {
			t.Error(err)
		}
	})
}

// TestAddressIsWithheldUntilTheAPIKnowsItsEnd has a pod whose last status is not stored. Its Services still lead to its address.
func TestAddressIsWithheldUntilTheAPIKnowsItsEnd(t *testing.T) {
	n := New(Config{Name: "n1"}, Parts{Log: slog.New(slog.DiscardHandler)})
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "tenant", Name: "web", UID: "web"}}
	pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.244.0.6"}
	ended := pod.DeepCopy()
	ended.Status.Phase = corev1.PodSucceeded
	check := func(when, namespace, want string) {
		t.Helper()
		if got := fmt.Sprint(n.shared.Withheld(namespace)); got != want {
			t.Errorf("%s: withheld from %s: %s, want %s", when, namespace, got, want)
		}
	}
	n.Apply(nodelink.Update{Revision: 1, Put: []api.Object{pod}})
	n.pods.setStatus("web", &ended.Status)
	check("after the pod's end", "shop", "[10.244.0.6]")
	check("after the pod's end", "tenant", "[]")
	n.Apply(nodelink.Update{Revision: 2, Put: []api.Object{ended}})
	check("after the status was stored", "shop", "[]")
}
