package storage

import (
	"errors"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/volumes"
)

// TestAttachment checks that Apply reports each change for which a pod with an unattached volume waits.
func TestAttachment(t *testing.T) {
	s, v := New(Config{Node: "n1"}), volumes.Persistent{Name: "pv", Driver: "d", Handle: "h"}
	pv, self, attached := &corev1.PersistentVolume{}, &corev1.Node{}, &storagev1.VolumeAttachment{}
	pv.Name, pv.Spec.CSI = "pv", &corev1.CSIPersistentVolumeSource{Driver: "d", VolumeHandle: "h"}
	self.Name, self.Status.VolumesInUse = "n1", []corev1.UniqueVolumeName{inUseName(v)}
	attached.Spec.Attacher, attached.Spec.Source.PersistentVolumeName, attached.Status.Attached = "d", &pv.Name, true
	for i, step := range []struct {
		put        api.Object
		progressed bool
		want       error
	}{{pv, false, volumes.ErrWaiting}, {self, true, volumes.ErrWaiting}, {self, false, volumes.ErrWaiting}, {attached, true, nil}} {
		keys := s.Apply(nodelink.Update{Put: []api.Object{step.put}}, true)
		if _, err := s.attachment(v); !errors.Is(err, step.want) || slices.Contains(keys, assignment.KeyOf(pv)) != step.progressed {
			t.Errorf("step %d: Apply returned %v, and attachment %v", i, keys, err)
		}
	}
}
