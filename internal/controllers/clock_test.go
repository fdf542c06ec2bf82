package controllers_test

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/store"
)

// redate changes a stored object, bypassing the API, which refuses some changes of dates.
func redate[T api.Object](c *cluster, resource, namespace, name string, how func(T)) {
	c.t.Helper()
	obj := must(get[T](c, resource, namespace, name)).DeepCopyObject().(T)
	how(obj)
	k, _ := c.api.Kinds().Of(obj)
	r := must(k.Record(obj))
	must(c.store.Commit(c.t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}))
}

// TestDelaysAfterTheClockWasAhead gives a new leader dates that lie a year ahead. Each delay must start over: it
// neither waits for its date, nor ends at once.
func TestDelaysAfterTheClockWasAhead(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.codes["done"], c.sick["web:1"] = 0, true
		c.node("n1")
		c.register("lost")
		change(c, "nodes", "", "lost", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		c.make(&batchv1.Job{}, batchOf("slow", "activeDeadlineSeconds: 120"))
		c.make(&batchv1.Job{}, batchOf("done", "ttlSecondsAfterFinished: 240"))
		c.make(&appsv1.Deployment{}, workloadOf("web", "replicas: 1"))
		pass(10 * time.Second)
		c.resign()

		future := metav1.Time{Time: time.Now().AddDate(1, 0, 0).Truncate(time.Second)}
		redate(c, "jobs.batch", "default", "slow", func(j *batchv1.Job) { j.Status.StartTime = &future })
		redate(c, "jobs.batch", "default", "done", func(j *batchv1.Job) {
			for i := range j.Status.Conditions {
				j.Status.Conditions[i].LastTransitionTime = future
			}
		})
		redate(c, "deployments.apps", "default", "web", func(d *appsv1.Deployment) {
			for i := range d.Status.Conditions {
				d.Status.Conditions[i].LastUpdateTime = future
			}
		})
		redate(c, "nodes", "", "lost", func(n *corev1.Node) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: "Ready", Status: "False", LastTransitionTime: future}}
			n.Status.VolumesInUse = []corev1.UniqueVolumeName{"kubernetes.io/csi/csi.test^h"}
		})
		c.make(&corev1.PersistentVolume{}, `{metadata: {name: disk}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
			csi: {driver: csi.test, volumeHandle: h}}}`)
		attachment := fmt.Sprintf("csi-%x", sha256.Sum256([]byte("h"+"csi.test"+"lost")))
		c.make(&storagev1.VolumeAttachment{}, `{metadata: {name: `+attachment+`},
			spec: {attacher: csi.test, nodeName: lost, source: {persistentVolumeName: disk}}}`)
		c.put(&certificatesv1.CertificateSigningRequest{
			ObjectMeta: metav1.ObjectMeta{Name: "denied", CreationTimestamp: future},
			Status: certificatesv1.CertificateSigningRequestStatus{Conditions: []certificatesv1.CertificateSigningRequestCondition{
				{Type: certificatesv1.CertificateDenied, Status: corev1.ConditionTrue, LastUpdateTime: future},
			}},
		})
		c.lead()

		gone := func(resource, namespace, name string) func() bool {
			return func() bool {
				_, ok := c.store.Mem().Snapshot().Get(api.Key{Resource: resource, Namespace: namespace, Name: name})
				return !ok
			}
		}
		start := time.Now()
		for _, delay := range []struct {
			name  string
			takes time.Duration
			over  func() bool
		}{
			{"activeDeadlineSeconds", 2 * time.Minute, func() bool {
				return batch.Finished(must(get[*batchv1.Job](c, "jobs.batch", "default", "slow"))) != nil
			}},
			{"ttlSecondsAfterFinished", 4 * time.Minute, gone("jobs.batch", "default", "done")},
			{"forced detach", 6 * time.Minute, gone("volumeattachments.storage.k8s.io", "", attachment)},
			{"progressDeadlineSeconds", 10 * time.Minute, func() bool {
				return c.condition("web", appsv1.DeploymentProgressing).Reason == "ProgressDeadlineExceeded"
			}},
			{"clean-up of a denied request", time.Hour, gone(csrs, "", "denied")},
		} {
			pass(time.Until(start.Add(delay.takes - 20*time.Second)))
			before := delay.over()
			pass(40 * time.Second)
			if got := fmt.Sprint(before, delay.over()); got != "false true" {
				t.Errorf("%s: over before and after %v: %s", delay.name, delay.takes, got)
			}
		}
	})
}
