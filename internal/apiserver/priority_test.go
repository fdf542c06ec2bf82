package apiserver

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// TestOnlyDeletionsGetTheEndOfTheReserve guards against updates that go on for weeks on a full disk.
func TestOnlyDeletionsGetTheEndOfTheReserve(t *testing.T) {
	deleted := metav1.ObjectMeta{DeletionTimestamp: new(metav1.Now())}
	released := corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased}
	for _, tt := range []struct {
		name, resource string
		obj            api.Object
		want           store.Priority
	}{
		{"a pod", "pods", &corev1.Pod{}, store.PriorityUpdate},
		{"a node", "nodes", &corev1.Node{}, store.PriorityStatus},
		{"a volume", "persistentvolumes", &corev1.PersistentVolume{}, store.PriorityStatus},
		{"a released volume", "persistentvolumes", &corev1.PersistentVolume{Status: released}, store.PriorityDelete},
		{"a deleted pod", "pods", &corev1.Pod{ObjectMeta: deleted}, store.PriorityDelete},
	} {
		if got := priority(tt.obj, api.Key{Resource: tt.resource}, nil); got != tt.want {
			t.Errorf("the update of %s has the priority %d, want %d", tt.name, got, tt.want)
		}
	}
}
