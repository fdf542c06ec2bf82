package controllers_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

const members = `{metadata: {name: db, namespace: default}, spec: {replicas: 3, serviceName: members, selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: "db:1"}]}}%s}}`

// settled waits until all pods of the StatefulSet db are ready, and returns them as "db-0=IMAGE db-1=…".
func settled(c *cluster, want string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		set, err := get[*appsv1.StatefulSet](c, "statefulsets.apps", "default", "db")
		if err != nil {
			return err
		}
		var pods []string
		for _, p := range list[*corev1.Pod](c, "pods", "default") {
			pods = append(pods, p.Name+"="+p.Spec.Containers[0].Image)
		}
		if s := set.Status; strings.Join(pods, " ") != want || int(s.AvailableReplicas) != len(pods) || s.Replicas != s.ReadyReplicas ||
			s.ObservedGeneration != set.Generation {
			return fmt.Errorf("pods are %s, status is %+v", pods, s)
		}
		return nil
	})
}

func changeSet(c *cluster, how func(*appsv1.StatefulSetSpec)) {
	change(c, "statefulsets.apps", "default", "db", func(s *appsv1.StatefulSet) { how(&s.Spec) })
}

// TestStatefulSet creates, updates, rolls back, repairs, scales and deletes a StatefulSet.
func TestStatefulSet(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&appsv1.StatefulSet{}, fmt.Sprintf(members, ""))
	settled(c, "db-0=db:1 db-1=db:1 db-2=db:1")
	first := must(get[*appsv1.StatefulSet](c, "statefulsets.apps", "default", "db")).Status.UpdateRevision
	complete := func(back bool) { // the update is complete; back says whether to the first revision
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			s := must(get[*appsv1.StatefulSet](c, "statefulsets.apps", "default", "db")).Status
			if s.CurrentRevision != s.UpdateRevision || s.CurrentReplicas != 3 || (s.CurrentRevision == first) != back {
				return fmt.Errorf("the first revision was %s, the status is %+v", first, s)
			}
			return nil
		})
	}

	two := int32(2)
	changeSet(c, func(s *appsv1.StatefulSetSpec) {
		s.Template.Spec.Containers[0].Image, s.UpdateStrategy.RollingUpdate.Partition = "db:2", &two
	})
	settled(c, "db-0=db:1 db-1=db:1 db-2=db:2")
	c.delete("pods", "default", "db-0")
	c.delete("pods", "default", "db-2")
	settled(c, "db-0=db:1 db-1=db:1 db-2=db:2")
	changeSet(c, func(s *appsv1.StatefulSetSpec) { *s.UpdateStrategy.RollingUpdate.Partition = 0 })
	settled(c, "db-0=db:2 db-1=db:2 db-2=db:2")
	complete(false)
	changeSet(c, func(s *appsv1.StatefulSetSpec) { s.Template.Spec.Containers[0].Image = "db:1" })
	settled(c, "db-0=db:1 db-1=db:1 db-2=db:1")
	complete(true)

	failed := must(get[*corev1.Pod](c, "pods", "default", "db-1")).DeepCopy()
	failed.Status.Phase, failed.Status.Conditions = corev1.PodFailed, nil
	if _, err := c.admin.UpdateStatus(t.Context(), failed); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		if p, err := get[*corev1.Pod](c, "pods", "default", "db-1"); err != nil || p.UID == failed.UID {
			return fmt.Errorf("the failed pod is not replaced: %v", err)
		}
		return nil
	})
	single := int32(1)
	changeSet(c, func(s *appsv1.StatefulSetSpec) { s.Replicas = &single })
	settled(c, "db-0=db:1")
	testkit.Eventually(t, patience, func() error {
		var seen []string
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.InvolvedObject.Kind == "StatefulSet" {
				seen = append(seen, e.Reason+": "+e.Message)
			}
		}
		for _, want := range []string{"SuccessfulCreate: create Pod db-0 in StatefulSet db successful",
			"SuccessfulDelete: delete Pod db-2 in StatefulSet db successful"} {
			if !slices.Contains(seen, want) {
				return fmt.Errorf("events are %s", strings.Join(seen, "\n"))
			}
		}
		return nil
	})
	c.delete("statefulsets.apps", "default", "db")
	testkit.Eventually(t, patience, func() error {
		return c.left("default", []string{"statefulsets.apps", "pods", "controllerrevisions.apps"}, func(*api.Record) bool { return true })
	})
}

// TestStatefulSetClaims checks that pods get their claims, that the claims outlive pods as the policy
// says, and that a later pod with the same name continues with the same claim.
func TestStatefulSetClaims(t *testing.T) { inFakeTime(t, testStatefulSetClaims) }

func testStatefulSetClaims(t *testing.T, c *cluster) {
	c.make(&appsv1.StatefulSet{}, fmt.Sprintf(members, `, podManagementPolicy: Parallel,
		persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Retain},
		volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]`))
	claims := func(want string) {
		t.Helper()
		pass(time.Second) // intermediate states can have the same names
		testkit.Eventually(t, patience, func() error {
			var got []string
			for _, p := range list[*corev1.Pod](c, "pods", "default") {
				got = append(got, p.Name)
			}
			for _, c := range list[*corev1.PersistentVolumeClaim](c, "persistentvolumeclaims", "default") {
				got = append(got, c.Name)
			}
			if text := strings.Join(got, " "); text != want {
				return fmt.Errorf("there are %s", text)
			}
			return nil
		})
	}
	claims("db-0 db-1 db-2 data-db-0 data-db-1 data-db-2")
	old := must(get[*corev1.PersistentVolumeClaim](c, "persistentvolumeclaims", "default", "data-db-0"))
	c.delete("pods", "default", "db-0")
	c.delete("persistentvolumeclaims", "default", "data-db-1") // the waiting pod gets a new claim
	pass(time.Second)
	testkit.Eventually(t, patience, func() error {
		_, pod := get[*corev1.Pod](c, "pods", "default", "db-0")
		_, claim := get[*corev1.PersistentVolumeClaim](c, "persistentvolumeclaims", "default", "data-db-1")
		return errors.Join(pod, claim)
	})
	if now := must(get[*corev1.PersistentVolumeClaim](c, "persistentvolumeclaims", "default", "data-db-0")); now.UID != old.UID {
		t.Error("the claim of a deleted pod was replaced")
	}
	changeSet(c, func(s *appsv1.StatefulSetSpec) { *s.Replicas = 1 })
	claims("db-0 data-db-0")
	changeSet(c, func(s *appsv1.StatefulSetSpec) { *s.Replicas = 2 })
	claims("db-0 db-1 data-db-0 data-db-1")
	c.delete("statefulsets.apps", "default", "db")
	claims("data-db-0 data-db-1")
}

// TestStatefulSetAdopts checks that a StatefulSet adopts the orphaned pods of a predecessor, and
// waits for the predecessor's pods if they are being deleted.
func TestStatefulSetAdopts(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	uids := func() string {
		var out []string
		for _, p := range list[*corev1.Pod](c, "pods", "default") {
			out = append(out, string(p.UID))
		}
		return strings.Join(out, " ")
	}
	was := ""
	for _, policy := range []metav1.DeletionPropagation{"", metav1.DeletePropagationOrphan, metav1.DeletePropagationBackground} {
		if policy != "" {
			if err := c.admin.Delete(t.Context(), api.Key{Resource: "statefulsets.apps", Namespace: "default", Name: "db"},
				metav1.DeleteOptions{PropagationPolicy: &policy}); err != nil {
				t.Fatal(err)
			}
			testkit.Eventually(t, patience, func() error {
				if _, err := get[*appsv1.StatefulSet](c, "statefulsets.apps", "default", "db"); !errors.Is(err, apierr.ErrNotFound) {
					return fmt.Errorf("it still exists: %v", err)
				}
				return nil
			})
		}
		c.make(&appsv1.StatefulSet{}, fmt.Sprintf(members, ""))
		settled(c, "db-0=db:1 db-1=db:1 db-2=db:1")
		if now := uids(); (now == was) != (policy == metav1.DeletePropagationOrphan) {
			t.Errorf("deleted with policy %q: pods %s became %s", policy, was, now)
		}
		was = uids()
	}
}
