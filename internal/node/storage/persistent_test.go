package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestReadOnlyManyIsReadOnly(t *testing.T) {
	for _, tt := range []struct {
		modes []corev1.PersistentVolumeAccessMode
		want  bool
	}{
		{[]corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany}, true},
		{[]corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany, corev1.ReadWriteOnce}, false},
	} {
		claim := &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{AccessModes: tt.modes}}
		got, err := Persistent(claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "n1"))
		if err != nil || got.ReadOnly != tt.want {
			t.Errorf("%v: got %+v, %v, want ReadOnly %v", tt.modes, got, err, tt.want)
		}
	}
}
