package controllers_test

import (
	"errors"
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

func qty(s string) resource.Quantity { return resource.MustParse(s) }

const replicas = `{metadata: {name: web, namespace: default}, spec: {replicas: %d, selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: "web:1"}]}}}}`

func TestReplicaSet(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	orphan := c.make(&corev1.Pod{},
		`{metadata: {name: orphan, namespace: default, labels: {app: web}}, spec: {containers: [{name: c, image: "web:1"}]}}`)
	c.make(&appsv1.ReplicaSet{}, fmt.Sprintf(replicas, 5))
	count := func(n int32) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			rs, err := get[*appsv1.ReplicaSet](c, "replicasets.apps", "default", "web")
			if err != nil {
				return err
			}
			if pods := list[*corev1.Pod](c, "pods", "default"); int32(len(pods)) != n || rs.Status.Replicas != n ||
				rs.Status.ObservedGeneration != rs.Generation {
				return fmt.Errorf("%d pods, status %+v", len(pods), rs.Status)
			}
			return nil
		})
	}
	count(5)
	p, err := get[*corev1.Pod](c, "pods", "default", "orphan")
	if err != nil || !metav1.IsControlledBy(p, must(get[*appsv1.ReplicaSet](c, "replicasets.apps", "default", "web"))) {
		t.Errorf("the orphan %s was not adopted: %v", orphan.GetName(), err)
	}
	change(c, "replicasets.apps", "default", "web", func(rs *appsv1.ReplicaSet) { n := int32(130); rs.Spec.Replicas = &n })
	count(130)
	change(c, "pods", "default", "orphan", func(p *corev1.Pod) { p.Labels["app"] = "mine" })
	testkit.Eventually(t, patience, func() error {
		p, err := get[*corev1.Pod](c, "pods", "default", "orphan")
		if err != nil || len(p.OwnerReferences) > 0 {
			return fmt.Errorf("not released: %v %v", p, err)
		}
		return nil
	})

}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestReplicationController checks that a ReplicationController reports refused
// pods and recovers, and that its pods stay without an owner when it is deleted
// with the kind's default policy.
func TestReplicationController(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&corev1.ReplicationController{}, `{metadata: {name: old, namespace: default}, spec: {replicas: 3,
		template: {metadata: {labels: {app: old}}, spec: {serviceAccountName: late, containers: [{name: c, image: "old:1"}]}}}}`)
	status := func(want string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			rc, err := get[*corev1.ReplicationController](c, "replicationcontrollers", "default", "old")
			if err != nil {
				return err
			}
			got := fmt.Sprintf("%d pods, %d available", rc.Status.Replicas, rc.Status.AvailableReplicas)
			for _, cond := range rc.Status.Conditions {
				got += fmt.Sprintf(", %s=%s %s", cond.Type, cond.Status, cond.Reason)
			}
			if got != want {
				return fmt.Errorf("got %s, want %s", got, want)
			}
			return nil
		})
	}
	status("0 pods, 0 available, ReplicaFailure=True FailedCreate")
	c.make(&corev1.ServiceAccount{}, `{metadata: {name: late, namespace: default}}`)
	status("3 pods, 3 available")
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "old"},
		metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		if _, err := get[*corev1.ReplicationController](c, "replicationcontrollers", "default",
			"old"); !errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("it still exists: %v", err)
		}
		return nil
	})
	pods := list[*corev1.Pod](c, "pods", "default")
	for _, p := range pods {
		if len(p.OwnerReferences) > 0 || p.DeletionTimestamp != nil {
			t.Errorf("the orphaned pod %s has %+v", p.Name, p.ObjectMeta)
		}
	}
	if len(pods) != 3 {
		t.Errorf("%d pods are left", len(pods))
	}
}
