package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestReportedCapacity(t *testing.T) {
	for _, tt := range []struct {
		name, request, allocated string
		size                     int64
		want                     string
	}{
		{"rounded up", "1G", "1G", 1e9 + 1536, "1G"},
		{"lowered in time", "2Gi", "8Gi", 2 << 30, "2Gi"},
		{"lowered too late", "2Gi", "8Gi", 8 << 30, "8Gi"},
		{"not yet grown", "8Gi", "8Gi", 2 << 30, "2Gi"},
	} {
		c := &corev1.PersistentVolumeClaim{}
		c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tt.request)}
		c.Status.AllocatedResources = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tt.allocated)}
		g := growth{claim: c, volume: claims.LocalVolume("v", c, &storagev1.StorageClass{}, "n1")}
		if got := g.capacity(tt.size); got.String() != tt.want {
			t.Errorf("%s: the capacity is %s, want %s", tt.name, &got, tt.want)
		}
	}
}
