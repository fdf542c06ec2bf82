package podworker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestLeaveServices checks when the containers of a deleted pod get SIGTERM: after the pod has left its
// services, but within the grace period.
func TestLeaveServices(t *testing.T) {
	for _, c := range []struct {
		name  string
		grace int64
		hook  string
		left  time.Duration
		want  time.Duration
	}{
		{"at once", 30, "", 0, 0},
		{"soon", 30, "", time.Second, time.Second},
		{"while the hook runs", 30, "3s", 2 * time.Second, 3 * time.Second},
		{"after the hook", 30, "1s", 2 * time.Second, 2 * time.Second},
		{"a node does not respond", 30, "", time.Hour, 5 * time.Second},
		{"short grace period", 4, "", time.Hour, 2 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.node.LeaveServices = func(ctx context.Context, _ *corev1.Pod) {
					select {
					case <-ctx.Done():
					case <-time.After(c.left):
					}
					b.note("left")
				}
				a := con("a", "serve")
				if c.hook != "" {
					run := &corev1.ExecAction{Command: []string{"run", c.hook}}
					a.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Exec: run}}
				}
				p := podOf(corev1.RestartPolicyAlways, a, con("b", "serve"))
				w := b.run(p)
				synctest.Wait()
				began := time.Now()
				w.Want(deleted(b.stored(p), c.grace))
				synctest.Wait()
				for !b.had("down a") && time.Since(began) < time.Minute {
					time.Sleep(100 * time.Millisecond)
				}
				if took := time.Since(began); took != c.want {
					t.Errorf("SIGTERM came after %v, want %v", took, c.want)
				}
				synctest.Wait()
				if n := b.count("left"); n != 1 {
					t.Errorf("the pod left its services %d times", n)
				}
				b.removed(p, w)
			})
		})
	}
}

// TestLeaveTimeout checks that the node's setting replaces the default limit.
func TestLeaveTimeout(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.LeaveTimeout = 20 * time.Second
		b.node.LeaveServices = func(ctx context.Context, _ *corev1.Pod) { <-ctx.Done() }
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		synctest.Wait()
		w.Want(deleted(b.stored(p), 120))
		time.Sleep(19 * time.Second)
		if b.had("down a") {
			t.Error("SIGTERM came before the limit of 20s")
		}
		time.Sleep(2 * time.Second)
		if !b.had("down a") {
			t.Error("no SIGTERM came after the limit of 20s")
		}
		b.removed(p, w)
	})
}

// TestOrphanEndsAtOnce checks that a pod that the API no longer has does not wait for its services.
func TestOrphanEndsAtOnce(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.LeaveServices = func(ctx context.Context, _ *corev1.Pod) { <-ctx.Done() }
		w := b.run(podOf(corev1.RestartPolicyAlways, con("a", "serve")))
		synctest.Wait()
		w.Want(nil)
		synctest.Wait()
		select {
		case <-w.Done():
		default:
			t.Error("the pod still runs")
		}
	})
}
