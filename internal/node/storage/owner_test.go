package storage

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestExportNeedsTheVolumesClaim(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := New(Config{Node: "n1"})
		s.see(importing(t))
		err := s.Data.ExportVolume(t.Context(), "pv", "forged", time.Minute, io.Discard)
		if !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("export for a claim that only names the volume: %v, want a refusal", err)
		}
	})
}

// TestRetainedDataOfAnotherNamespace has a volume whose name was chosen by the author of its claim.
func TestRetainedDataOfAnotherNamespace(t *testing.T) {
	dir := t.TempDir()
	disk, err := local.Open(local.Options{Dir: dir, TrashFor: time.Hour, TrashSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	taker := importing(t)
	taker.UID = "new"
	taker.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	victim := &corev1.PersistentVolume{}
	victim.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "victim", Name: "photos"}
	at := filepath.Join(dir, "volumes", taker.Name)
	err = errors.Join(os.Mkdir(at, 0o700), os.WriteFile(filepath.Join(at, "image"), []byte("data"), 0o600),
		disk.Images.Describe(taker.Name, victim))
	if err != nil {
		t.Fatal(err)
	}
	around := &surroundings{}
	s := New(Config{Node: "n1", Volumes: around, Local: disk, Link: around, Events: around})
	s.see(taker)

	ctx := t.Context()
	_, backup := s.Data.MountVolume(ctx, taker)
	for _, tt := range []struct {
		name string
		err  error
	}{
		{"pod", s.CheckOwner(taker)},
		{"backup", backup},
		{"import", s.Data.ImportVolume(ctx, taker.Name, "uid", claims.TransferOf(taker).ID, strings.NewReader(""))},
		{"export", s.Data.ExportVolume(ctx, taker.Name, "uid", time.Minute, io.Discard)},
	} {
		if !errors.Is(tt.err, apierr.ErrForbidden) {
			t.Errorf("%s: %v, want a refusal", tt.name, tt.err)
		}
	}
	if err := errors.Join(s.markUsed(ctx), s.reclaimer.release(ctx, taker)); err != nil {
		t.Fatal(err)
	}
	stored, err := s.guard.description(taker.Name)
	if err != nil {
		t.Fatal(err)
	}
	replaced, err := s.guard.replacedDescription(taker)
	if err != nil {
		t.Fatal(err)
	}
	for _, described := range []*corev1.PersistentVolume{stored, replaced} {
		if got := dataOf(described); !strings.Contains(got, "victim/photos") {
			t.Errorf("the data are those of %s, want victim/photos", got)
		}
	}
}

func TestUnreadableDescriptionGivesNoDataAway(t *testing.T) {
	dir := t.TempDir()
	disk, err := local.Open(local.Options{Dir: dir, TrashFor: time.Hour, TrashSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	v := importing(t)
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	at := filepath.Join(dir, "volumes", v.Name)
	err = errors.Join(os.MkdirAll(filepath.Join(at, "about.json"), 0o700), os.WriteFile(filepath.Join(at, "image"), []byte("data"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	around := &surroundings{}
	s := New(Config{Node: "n1", Volumes: around, Local: disk, Link: around, Events: around})
	s.see(v)

	if err := s.CheckOwner(v); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("a pod: %v, want a refusal", err)
	}
	if err := s.reclaimer.release(t.Context(), v); !errors.Is(err, apierr.ErrUnavailable) || !disk.Has(v.Name) {
		t.Errorf("the deletion: %v, want a refusal that leaves the data", err)
	}
	if _, err := s.guard.replacedDescription(v); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("a replacement: %v, want a refusal", err)
	}
}
