package apiserver_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
)

// BenchmarkWrites measures the API server's own part of a write, over an
// in-memory store.
func BenchmarkWrites(b *testing.B) {
	c := local(b)
	maps, pods := c.at("configmaps", "demo", "", ""), c.at("pods", "demo", "", "")
	data := map[string]string{"v": strings.Repeat("0", 256)}
	n := 0
	b.Run("create a ConfigMap", func(b *testing.B) {
		for b.Loop() {
			n++
			c.must(c.api.Create(b.Context(), admin, maps,
				&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("c", n)}, Data: data}, api.WriteOptions{}))
		}
	})
	b.Run("patch a ConfigMap", func(b *testing.B) {
		c.must(c.api.Create(b.Context(), admin, maps, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "one"}, Data: data},
			api.WriteOptions{}))
		target := c.at("configmaps", "demo", "one", "")
		for b.Loop() {
			n++
			c.must(c.api.Patch(b.Context(), admin, target, types.MergePatchType, fmt.Appendf(nil, `{"data":{"n":"%d"}}`, n),
				api.WriteOptions{}))
		}
	})
	b.Run("create a Pod", func(b *testing.B) {
		for b.Loop() {
			n++
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("p", n), Labels: map[string]string{"app": "web"}}}
			p.Spec.Containers = []corev1.Container{{Name: "web", Image: "web:1", Env: []corev1.EnvVar{{Name: "A", Value: "b"}}}}
			p.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "example.com/never"}}
			c.must(c.api.Create(b.Context(), admin, pods, p, api.WriteOptions{}))
		}
	})
}

// TestAllocationsOfWrites pins the allocations of the most frequent writes. The limits leave room for the race detector, under
// which pools drop some of their items.
func TestAllocationsOfWrites(t *testing.T) {
	c := local(t)
	n := 0
	pod := func(name string) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name},
			Spec: corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "web", Image: "web:1"}}}}
	}
	running := c.must(c.api.Create(t.Context(), admin, c.at("pods", "demo", "", ""), pod("running"), api.WriteOptions{}))
	for _, write := range []struct {
		name  string
		limit float64
		run   func()
	}{
		{"create a ConfigMap", 140, func() {
			m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("c", n)}, Data: map[string]string{"v": "0"}}
			c.must(c.api.Create(t.Context(), admin, c.at("configmaps", "demo", "", ""), m, api.WriteOptions{}))
		}},
		{"create a Pod", 550, func() {
			c.must(c.api.Create(t.Context(), admin, c.at("pods", "demo", "", ""), pod(fmt.Sprint("p", n)), api.WriteOptions{}))
		}},
		{"report a Pod's status", 1450, func() {
			status := &corev1.PodStatus{Phase: corev1.PodRunning, Message: fmt.Sprint(n)}
			if err := c.api.As(node("n1")).ReportPod(t.Context(), "demo", "running", string(running.GetUID()), status); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		if got := testing.AllocsPerRun(100, func() { n++; write.run() }); got > write.limit {
			t.Errorf("%s: %v allocations, want at most %v", write.name, got, write.limit)
		}
	}
}
