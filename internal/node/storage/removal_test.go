package storage

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// surroundings stands for the pods and the API of a node.
type surroundings struct {
	Volumes
	pods   []string
	events []string
}

func (s *surroundings) Hold(context.Context, string) (*volumes.Held, error) {
	return &volumes.Held{Pods: s.pods, Release: func() {}}, nil
}

func (*surroundings) Patch(context.Context, *wherryv1.Target, wherryv1.PatchType, any) error {
	return nil
}

func (s *surroundings) Event(_ api.Object, _, reason, message string) {
	s.events = append(s.events, reason+": "+message)
}

// TestReclaim deletes volumes, and follows their data.
func TestReclaim(t *testing.T) {
	no := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, around := t.TempDir(), &surroundings{}
	var logged strings.Builder
	own, err := local.Open(local.Options{Dir: dir, TrashFor: time.Hour, TrashSize: 1})
	no(err)
	s := New(Config{Node: "n1", Volumes: around, Local: own, Link: around, Events: around,
		Log: slog.New(slog.NewTextHandler(&logged, nil))})
	s.assigned.synced = true
	create := func(name string, policy corev1.PersistentVolumeReclaimPolicy) *corev1.PersistentVolume {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "home", Name: name}}
		v := claims.LocalVolume("pv-"+name, claim, &storagev1.StorageClass{ReclaimPolicy: &policy}, "n1")
		at := filepath.Join(dir, "volumes", v.Name)
		no(errors.Join(os.Mkdir(at, 0o700), os.WriteFile(filepath.Join(at, "image"), []byte("data"), 0o600)))
		s.assigned.objects[assignment.KeyOf(v)] = v
		no(s.markUsed(t.Context()))
		return v
	}
	remove := func(v *corev1.PersistentVolume) {
		no(s.reclaimer.removeVolume(t.Context(), v))
		delete(s.assigned.objects, assignment.KeyOf(v))
	}
	listed := func(want string) {
		t.Helper()
		list, err := s.Data.DeletedVolumes()
		no(err)
		var got []string
		for _, v := range list.Items {
			place := ":trash"
			if v.DeletionTimestamp == nil {
				place = ":retained"
			}
			got = append(got, v.Spec.ClaimRef.Name+place)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("the node lists %q, want %q", got, want)
		}
	}

	retained := create("photos", corev1.PersistentVolumeReclaimDelete)
	listed("")
	retained.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain // just before the deletion
	remove(retained)
	listed("photos:retained")
	if list, err := s.Data.DeletedVolumes(); err != nil || list.Items[0].Spec.PersistentVolumeReclaimPolicy != "Retain" {
		t.Errorf("the data are described as %v, %v", list, err)
	}
	s.assigned.objects[assignment.KeyOf(retained)] = retained // created again
	listed("")

	twin := retained.DeepCopy() // another object for the same data
	twin.Name, twin.Spec.PersistentVolumeReclaimPolicy = "twin", corev1.PersistentVolumeReclaimDelete
	remove(twin)
	if !own.Has(retained.Name) || s.Data.DiscardVolume(t.Context(), retained) == nil {
		t.Error("the data of an existing volume were removed")
	}

	notes := create("notes", corev1.PersistentVolumeReclaimDelete)
	around.pods = []string{"deleted by force"}
	if err := s.reclaimer.removeVolume(t.Context(), notes); err == nil || !own.Has(notes.Name) {
		t.Errorf("the data of a running pod were moved: %v", err)
	}
	around.pods = nil
	remove(notes)
	listed("notes:trash")
	if reason, _ := s.disk.problem(); reason != "VolumeTrashLarge" {
		t.Errorf("the problem of a large trash is %q", reason)
	}

	around.events = nil
	no(s.Data.PurgeVolume(notes.Name))
	const want = "VolumeDataRemoved: node n1 removed the data of claim home/notes, volume pv-notes (1Mi) for good: " +
		"an administrator purged it"
	if strings.Join(around.events, "\n") != want || !strings.Contains(logged.String(), `reason="an administrator purged it"`) {
		t.Errorf("the Events are %q, and the log is\n%s", around.events, &logged)
	}

	delete(s.assigned.objects, assignment.KeyOf(retained)) // the volume has moved to another node
	no(s.Data.DiscardVolume(t.Context(), claims.Renamed(retained, claims.MovedSuffix)))
	listed("photos-moved:trash")
}

func TestHeldDataStayOutOfTheTrash(t *testing.T) {
	for _, tt := range []struct {
		name   string
		hold   claims.HoldReason
		policy corev1.PersistentVolumeReclaimPolicy
		want   int
	}{
		{"unsettled", claims.Searching, corev1.PersistentVolumeReclaimDelete, 0},
		{"settled", claims.OtherVersion, corev1.PersistentVolumeReclaimDelete, 1},
		{"retained anyway", claims.Searching, corev1.PersistentVolumeReclaimRetain, 1},
	} {
		v := claims.LocalVolume("v", &corev1.PersistentVolumeClaim{}, &storagev1.StorageClass{ReclaimPolicy: &tt.policy}, "n1")
		v = claims.WithHold(v, claims.Hold{Reason: tt.hold})
		v.DeletionTimestamp = new(metav1.Now())
		if got := len(deletedVolumes(assignment.Objects{assignment.KeyOf(v): v}, "n1")); got != tt.want {
			t.Errorf("%s: the node releases %d volumes, want %d", tt.name, got, tt.want)
		}
	}
}
