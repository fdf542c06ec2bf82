package apiserver_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
)

// applySet applies the StatefulSet demo/s with a strategy and a grace period.
func applySet(t *testing.T, c *cluster, strategy, grace string) *appsv1.StatefulSet {
	t.Helper()
	text := `{apiVersion: apps/v1, kind: StatefulSet, spec: {updateStrategy: {type: ` + strategy + `}, selector: {matchLabels: {a: b}},
 template: {metadata: {labels: {a: b}}, spec: {terminationGracePeriodSeconds: ` + grace + `, containers: [{name: c, image: x}]}}}}`
	return c.must(c.api.Patch(t.Context(), admin, c.at("statefulsets.apps", "demo", "s", ""), types.ApplyPatchType, []byte(text),
		api.WriteOptions{FieldManager: "me"})).(*appsv1.StatefulSet)
}

func TestApplyPreservesLargeIntegers(t *testing.T) {
	set := applySet(t, local(t), "OnDelete", "1234567890123456789")
	if got := *set.Spec.Template.Spec.TerminationGracePeriodSeconds; got != 1234567890123456789 {
		t.Errorf("stored %d", got)
	}
}

func TestApplyChangesToOnDelete(t *testing.T) {
	c := local(t)
	applySet(t, c, "RollingUpdate", "1")
	if got := applySet(t, c, "OnDelete", "1").Spec.UpdateStrategy; got.Type != appsv1.OnDeleteStatefulSetStrategyType {
		t.Errorf("strategy %+v", got)
	}
}

// A tool that applies a manifest every minute must cause no write, also if admission undoes the only difference.
func TestPatchThatAdmissionUndoesWritesNothing(t *testing.T) {
	c := local(t)
	claim := c.must(c.create("persistentvolumeclaims", "demo", `{metadata: {name: a, annotations: {wherry.dev/grow: "true"}},
spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}`)).(*corev1.PersistentVolumeClaim)
	claim = claim.DeepCopy()
	claim.Status.Phase = corev1.ClaimBound
	claim.Status.Capacity = claim.Spec.Resources.Requests
	c.must(c.update("persistentvolumeclaims", claim, "status"))
	patch := func() api.Object {
		return c.must(c.api.Patch(t.Context(), admin, c.at("persistentvolumeclaims", "demo", "a", ""), types.MergePatchType,
			[]byte(`{"spec": {"resources": {"requests": {"storage": "1Gi"}}}}`), api.WriteOptions{FieldManager: "tool"}))
	}
	first := patch().GetResourceVersion() // the tool becomes the field's manager
	time.Sleep(1100 * time.Millisecond)   // the times of managers count in seconds
	if second := patch().GetResourceVersion(); second != first {
		t.Errorf("the repeated patch has changed the resourceVersion from %s to %s", first, second)
	}
}
