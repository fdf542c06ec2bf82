package podworker

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestStartAfter checks that no container starts, not even an init container, before the Services in the
// annotation are ready, and that the status shows the wait.
func TestStartAfter(t *testing.T) {
	for _, c := range []struct {
		name       string
		annotation string
		ready      []string
		waits      string
	}{
		{"no annotation", "", nil, ""},
		{"ready", "db", []string{"default/db"}, ""},
		{"not ready", "db", nil, "default/db"},
		{"one of two", "db, cache.shared", []string{"default/db"}, "shared/cache"},
		{"in another namespace", "db", []string{"shared/db"}, "default/db"},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.cl.setReady(c.ready...)
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				p.Namespace = "default"
				p.Spec.InitContainers = []corev1.Container{con("i", "true")}
				if c.annotation != "" {
					p.Annotations = map[string]string{"wherry.dev/start-after": c.annotation}
				}
				w := b.run(p)
				synctest.Wait()
				time.Sleep(time.Minute)
				if c.waits != "" {
					text := "Waiting for ready endpoints of the Services " + c.waits
					b.is(p, "Pending | i WaitingForServices | a WaitingForServices")
					if n := b.count("Normal WaitingForServices: " + text); n != 1 {
						t.Errorf("%d Events report the wait: %v", n, b.events)
					}
					for _, cond := range b.status(p).Conditions {
						if cond.Type == corev1.PodInitialized && (cond.Status != corev1.ConditionFalse || cond.Message != text) {
							t.Errorf("condition %+v", cond)
						}
					}
					b.cl.setReady("default/db", "shared/cache")
					w.ServicesChanged()
				}
				b.is(p, "Running Ready | i Completed/0 ready | a Running ready")
				b.cl.setReady() // a started pod no longer depends on the Services
				w.ServicesChanged()
				b.is(p, "Running Ready | i Completed/0 ready | a Running ready")
			})
		})
	}
}
