package controllers_test

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/controllers"
)

// Package updatepoints only dates its snapshots, and relies on the engine of rollbacks to delete them.
func TestSnapshotsOfUpdatePointsExpire(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		change(w.cluster, "namespaces", "", "default", func(n *corev1.Namespace) { n.Labels[projects.ProjectLabel] = "p" })
		w.make(&appsv1.Deployment{}, `{metadata: {name: app, namespace: default, labels: {`+projects.ProjectLabel+`: p}},
spec: {replicas: 0, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
spec: {containers: [{name: c, image: i, volumeMounts: [{name: d, mountPath: /d}]}],
volumes: [{name: d, persistentVolumeClaim: {claimName: data}}]}}}}`)
		maker := updatepoints.Maker{Store: w.store, API: w.api.As(controllers.ImageUpdates.User)}
		plan := must(maker.Plan(t.Context(), "default", map[string]string{"app": "new="}))
		w.take("by-hand", "")
		for _, data := range []string{"v2", "v3", "v4", "v5"} {
			w.fill(data)
			must(maker.Make(t.Context(), plan, ""))
			pass(aWhile)
		}
		w.wantStored("v1 v3 v4 v5")

		w.fail(errNodeDown, nil)
		if _, err := maker.Make(t.Context(), plan, ""); err == nil {
			t.Error("a point was made without its snapshot")
		}
		w.fail(nil, nil)
		pass(2 * aWhile)
		w.wantStored("v1 v4 v5") // the oldest point has made room first
		w.wantObjects(3, 3)
	})
}
