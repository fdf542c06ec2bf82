package controllers_test

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// TestRejectedPodsBackOff lets a node reject every pod of each kind of workload for ten minutes.
func TestRejectedPodsBackOff(t *testing.T) {
	const template = `template: {metadata: {labels: {app: vpn}}, spec: {restartPolicy: %s, containers: [{name: c, image: "vpn:1"}]}}`
	service := fmt.Sprintf(template, "Always")
	selected := `selector: {matchLabels: {app: vpn}}, ` + service
	for name, tt := range map[string]struct {
		obj    api.Object
		spec   string
		failed int
	}{
		"Deployment":            {&appsv1.Deployment{}, selected, 3},
		"ReplicationController": {&corev1.ReplicationController{}, service, 3},
		"StatefulSet":           {&appsv1.StatefulSet{}, selected, 1},
		"DaemonSet":             {&appsv1.DaemonSet{}, selected, 1},
		"Job":                   {&batchv1.Job{}, fmt.Sprintf(template, "Never"), 7}, // its backoffLimit
	} {
		t.Run(name, func(t *testing.T) {
			inFakeTime(t, func(t *testing.T, c *cluster) {
				c.node("n1")
				c.mu.Lock()
				c.rejects = true
				c.mu.Unlock()
				c.make(tt.obj, `{metadata: {name: vpn, namespace: default}, spec: {`+tt.spec+`}}`)
				pass(10 * time.Minute)
				c.mu.Lock()
				c.rejects = false
				made := c.rejected
				c.mu.Unlock()
				if failed := len(list[*corev1.Pod](c, "pods", "default")); made < 5 || made > 15 || failed > tt.failed {
					t.Errorf("%d pods were created, and %d are left; want 5 to 15, and at most %d",
						made, failed, tt.failed)
				}
				pass(6 * time.Minute)
				running := 0
				for _, p := range list[*corev1.Pod](c, "pods", "default") {
					if p.Status.Phase == corev1.PodRunning {
						running++
					}
				}
				if running != 1 {
					t.Errorf("%d pods run after the node has stopped rejecting pods", running)
				}
			})
		})
	}
}
