package storage

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// importing returns a volume of the node n1 that is waiting for an upload.
func importing(t *testing.T) *corev1.PersistentVolume {
	t.Helper()
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "home", Name: "data", UID: "uid"}}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")}
	v := claims.LocalVolume("pv", claim, &storagev1.StorageClass{}, "n1")
	v, err := claims.Begin(v, "n1", claims.Transfer{Kind: claims.Import})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// see lets the node learn of a version of a volume.
func (s *Storage) see(v *corev1.PersistentVolume) {
	s.assigned.mu.Lock()
	defer s.assigned.mu.Unlock()
	s.assigned.objects[assignment.KeyOf(v)] = v
}

// unavailable ends an import at its first step after the admission.
type unavailable struct{ Volumes }

func (unavailable) Hold(context.Context, string) (*volumes.Held, error) {
	return nil, errAdmitted
}

var errAdmitted = errors.New("admitted")

func TestBackupRefusesReplacedData(t *testing.T) {
	requested := importing(t)
	later := importing(t)
	for _, tt := range []struct {
		name        string
		known       *corev1.PersistentVolume
		wantRefusal bool
	}{
		{name: "the job knows the last transfer", known: requested},
		{name: "a later transfer replaces the data", known: later, wantRefusal: true},
		{name: "a later transfer has failed, and may hide another", known: claims.GiveUp(later, "too late"), wantRefusal: true},
	} {
		disk, err := local.Open(local.Options{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		around := &surroundings{}
		s := New(Config{Node: "n1", Volumes: around, Local: disk, Link: around, Events: around})
		s.see(tt.known)
		_, err = s.Data.MountVolume(t.Context(), requested)
		want := fs.ErrNotExist // the volume has no image
		if tt.wantRefusal {
			want = errOvertaken
		}
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", tt.name, err, want)
		}
	}
}

func TestUploadNeedsItsImport(t *testing.T) {
	own := importing(t)
	foreign := own.DeepCopy()
	foreign.Spec.ClaimRef.UID = "victim"
	for _, tt := range []struct {
		name string
		// The node sees first at once, and later after a second. Both may be nil.
		first, later *corev1.PersistentVolume
		want         error
		wait         time.Duration
	}{
		{name: "the volume waits for it", first: own, want: errAdmitted},
		{name: "the node sees the volume late", later: own, want: errAdmitted, wait: time.Second},
		{name: "the node sees the import late", first: importing(t), later: own, want: errAdmitted, wait: time.Second},
		{name: "the volume is another claim's", first: foreign, want: apierr.ErrForbidden},
		{name: "it was given up", first: claims.GiveUp(own, "too late"), want: apierr.ErrConflict},
		{name: "it was replaced", first: importing(t), want: apierr.ErrConflict, wait: volumeLag},
		{name: "the volume is gone", want: apierr.ErrConflict, wait: volumeLag},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				s := New(Config{Node: "n1", Volumes: unavailable{}})
				if tt.first != nil {
					s.see(tt.first)
				}
				if tt.later != nil {
					time.AfterFunc(time.Second, func() { s.see(tt.later) })
				}
				began := time.Now()
				err := s.Data.ImportVolume(t.Context(), own.Name, "uid", claims.TransferOf(own).ID, strings.NewReader(""))
				if waited := time.Since(began).Truncate(time.Second); !errors.Is(err, tt.want) || waited != tt.wait {
					t.Errorf("got %v after %v, want %v after %v", err, waited, tt.want, tt.wait)
				}
			})
		})
	}
}

// atEnd is an empty reader that calls a function.
type atEnd func()

func (f atEnd) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestImportEndsDuringUpload(t *testing.T) {
	testkit.NeedsRoot(t)
	v := importing(t)
	for _, tt := range []struct {
		name string
		then *corev1.PersistentVolume
		want error
	}{
		{"it goes on", v, nil},
		{"it is given up", claims.GiveUp(v, "too late"), apierr.ErrConflict},
		{"it is replaced", importing(t), apierr.ErrConflict},
	} {
		t.Run(tt.name, func(t *testing.T) {
			disk, err := local.Open(local.Options{Dir: t.TempDir(), TrashFor: time.Hour, TrashSize: 1})
			if err != nil {
				t.Fatal(err)
			}
			s := New(Config{Node: "n1", Volumes: &surroundings{}, Local: disk})
			s.see(v)
			emptyArchive := bytes.NewReader(make([]byte, 10240))
			upload := io.MultiReader(emptyArchive, atEnd(func() { s.see(tt.then) }))
			err = s.Data.ImportVolume(t.Context(), v.Name, "uid", claims.TransferOf(v).ID, upload)
			if has := disk.Has(v.Name); !errors.Is(err, tt.want) || has != (tt.want == nil) {
				t.Errorf("got %v, and data: %v; want %v, and data only without an error", err, has, tt.want)
			}
		})
	}
}
