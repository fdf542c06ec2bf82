package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestDeletedVolumes checks that a deleted volume keeps its data while a claim is bound to it.
func TestDeletedVolumes(t *testing.T) {
	class := &storagev1.StorageClass{}
	v := claims.LocalVolume("pv", &corev1.PersistentVolumeClaim{}, class, "n1")
	objects := assignment.Objects{assignment.KeyOf(v): v}
	deleted := func(node string) bool { return len(deletedVolumes(objects, node)) > 0 }
	v.Finalizers = append(v.Finalizers, claims.VolumeFinalizer)
	if deleted("n1") {
		t.Error("the data of a volume that is not deleted is removed")
	}
	v.DeletionTimestamp = &metav1.Time{}
	if deleted("n1") {
		t.Error("the data of a bound volume are removed")
	}
	v.Finalizers = []string{claims.DataFinalizer}
	if !deleted("n1") || deleted("n2") {
		t.Error("the data of a deleted volume must be removed, but only on its own node")
	}
}
