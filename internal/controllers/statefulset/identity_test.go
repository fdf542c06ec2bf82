package statefulset

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestClaimsDoNotInheritManagedFields(t *testing.T) {
	set := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{Selector: &metav1.LabelSelector{}}}
	template := &corev1.PersistentVolumeClaim{}
	template.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "me"}}
	if got := newClaim(set, template, &corev1.Pod{}).ManagedFields; got != nil {
		t.Errorf("managed fields = %v, want nil", got)
	}
}
