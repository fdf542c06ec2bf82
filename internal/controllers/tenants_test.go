package controllers_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// addNamespace creates a namespace, and waits for its service account.
func (c *cluster) addNamespace(name string) {
	c.t.Helper()
	c.make(&corev1.Namespace{}, "metadata: {name: "+name+"}")
	pass(time.Second)
}

// foreignMeta returns the metadata of an object in the namespace other that names an owner in another namespace. The garbage
// collector keeps the object, because the owner's kind is not served.
func foreignMeta(name string, owner metav1.Object, labels map[string]string) metav1.ObjectMeta {
	ref := metav1.OwnerReference{APIVersion: "example.org/v1", Kind: "Any", Name: "any", UID: owner.GetUID(), Controller: new(true)}
	return metav1.ObjectMeta{Namespace: "other", Name: name, Labels: labels, OwnerReferences: []metav1.OwnerReference{ref}}
}

func TestRollbackIgnoresRevisionsOfOtherNamespaces(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		w.addNamespace("other")
		app := w.workload()
		template := app.Template.DeepCopy()
		template.Spec.Containers = []corev1.Container{{Name: "c", Image: "good:666"}}
		meta := foreignMeta(w.record().Current, app, nil)
		w.begin("bad:2")
		must(w.admin.Create(w.t.Context(), &appsv1.ReplicaSet{ObjectMeta: meta, Spec: appsv1.ReplicaSetSpec{
			Replicas: new(int32(0)), Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: *template,
		}}))
		w.run(pastDeadline)
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

func TestPodsOfOtherNamespacesAreNoReplicas(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.addNamespace("other")
		own := w.pods()[0]
		set := list[*appsv1.ReplicaSet](w.cluster, "replicasets.apps", "default")[0]
		foreign := &corev1.Pod{ObjectMeta: foreignMeta("foreign", set, own.Labels)}
		foreign.Spec.Containers = []corev1.Container{{Name: "c", Image: "i"}}
		foreign.Finalizers = []string{"example.org/stay"}
		must(w.admin.Create(w.t.Context(), foreign))
		w.update("good:2") // Recreate waits for the end of the old pods
		w.wantPods("good:2")
		if must(get[api.Object](w.cluster, "pods", "other", "foreign")).GetDeletionTimestamp() != nil {
			w.t.Error("the ReplicaSet has deleted a pod of another namespace")
		}
	})
}

func TestDependentsOfOtherNamespacesHoldUpNoDeletion(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.addNamespace("other")
		owner := c.make(&corev1.ConfigMap{}, "metadata: {name: owner, namespace: default}")
		foreign := &corev1.ConfigMap{ObjectMeta: foreignMeta("foreign", owner, nil)}
		foreign.OwnerReferences[0].BlockOwnerDeletion = new(true)
		foreign.Finalizers = []string{"example.org/stay"}
		must(c.admin.Create(t.Context(), foreign))
		key := api.Key{Resource: "configmaps", Namespace: "default", Name: "owner"}
		foreground := metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationForeground)}
		if err := c.admin.Delete(t.Context(), key, foreground); err != nil {
			t.Fatal(err)
		}
		pass(time.Minute)
		if _, exists := c.store.Mem().Snapshot().Get(key); exists {
			t.Error("the owner waits for an object of another namespace")
		}
	})
}

func TestJobsOfOtherNamespacesHoldUpNoCronJob(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.addNamespace("other")
		cron := c.make(&batchv1.CronJob{}, `{metadata: {name: tick, namespace: default}, spec: {schedule: "* * * * *",
concurrencyPolicy: Forbid, jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}`)
		spec := cron.(*batchv1.CronJob).Spec.JobTemplate.Spec.DeepCopy()
		must(c.admin.Create(t.Context(), &batchv1.Job{ObjectMeta: foreignMeta("foreign", cron, nil), Spec: *spec}))
		pass(90 * time.Second)
		if jobs := list[*batchv1.Job](c, "jobs.batch", "default"); len(jobs) != 1 {
			t.Errorf("the CronJob has %d Jobs, want 1", len(jobs))
		}
	})
}

// TestSlowSnapshotsDelayNoOthers lets the snapshots of some namespaces on one node take a day.
func TestSlowSnapshotsDelayNoOthers(t *testing.T) {
	const each = 17
	for _, tt := range []struct {
		name, node string
		namespaces []string
	}{
		{"a namespace on the same node", "n1", []string{"a"}},
		{"the same namespace on another node", "n2", []string{"default"}},
		{"many namespaces on another node", "n2", []string{"a", "b", "c", "d"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withSnapshots(t, func(t *testing.T, w snapshotCluster) {
				w.slowDown(23 * time.Hour)
				for _, namespace := range tt.namespaces {
					if namespace != "default" {
						w.addNamespace(namespace)
					}
					w.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: slow, namespace: `+namespace+`},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
					w.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: slow, namespace: %s}, spec: {nodeName: %s,
containers: [{name: c, image: i}], volumes: [{name: data, persistentVolumeClaim: {claimName: slow}}]}}`, namespace, tt.node))
					pass(time.Second)
					for i := range each/len(tt.namespaces) + 1 {
						w.custom("VolumeSnapshot", fmt.Sprintf(
							"metadata: {name: s%d, namespace: %s}, spec: {source: {persistentVolumeClaimName: slow}}", i, namespace))
					}
				}
				w.slowDown(0)
				w.take("own", "")
				w.wantReady("own")

				w.resign() // ends the slow calls
				w.lead()
				pass(aWhile)
				if slices.ContainsFunc(w.contents(), func(c *snapshots.Content) bool { return !snapshots.Taken(c) }) {
					t.Error("a snapshot that had to wait was never taken")
				}
			})
		})
	}
}

func TestDeletionsOfSnapshotsTakeTheirNamespacesShare(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		const count, share = 8, 3
		for i := range count {
			w.take(fmt.Sprint("s", i), "")
		}
		w.disks.locked(func() { w.disks.deleteDelay = time.Minute })
		for i := range count {
			w.delete(snapshots.Resource, "default", fmt.Sprint("s", i))
		}
		pass(90 * time.Second)
		is(t, "contents after the first deletions", len(w.contents()), count-share)
		pass(time.Hour)
		w.wantObjects(0, 0)
	})
}
