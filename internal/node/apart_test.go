package node

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestPodsApart(t *testing.T) {
	cache := newAssignmentCache("n1", nil)
	add := func(obj api.Object) { cache.objects[assignment.KeyOf(obj)] = obj }
	addPod := func(name string, source corev1.VolumeSource) {
		mounts := []corev1.VolumeMount{{Name: "v", ReadOnly: true}}
		unused := corev1.Volume{Name: "unused", VolumeSource: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: "none"}}}
		add(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)},
			Spec: corev1.PodSpec{
				Containers: []corev1.Container{{VolumeMounts: mounts}},
				Volumes:    []corev1.Volume{{Name: "v", VolumeSource: source}, unused},
			},
		})
	}
	addPod("scratch", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	addPod("host", corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}})
	addPod("unknown", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "unknown"}})
	for name, source := range map[string]corev1.PersistentVolumeSource{
		"own":     {CSI: &corev1.CSIPersistentVolumeSource{Driver: claims.LocalDriver}},
		"foreign": {CSI: &corev1.CSIPersistentVolumeSource{Driver: "hostpath.csi.k8s.io"}},
		"path":    {Local: &corev1.LocalVolumeSource{Path: "/srv"}},
	} {
		addPod(name, corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}})
		add(&corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)},
			Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: name},
		})
		claimRef := &corev1.ObjectReference{UID: types.UID(name)}
		add(&corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.PersistentVolumeSpec{PersistentVolumeSource: source, ClaimRef: claimRef},
		})
	}
	got := cache.podsApart()
	slices.Sort(got)
	if want := []string{"own", "scratch"}; !slices.Equal(got, want) {
		t.Errorf("the pods apart are %v, want %v", got, want)
	}
}
