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

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

func TestExportNeedsTheVolumesClaim(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := New(Config{Node: "n1"})
		s.see(importing(t))
		err := s.ExportVolume(t.Context(), "pv", "forged", time.Minute, io.Discard)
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
		disk.Describe(taker.Name, victim))
	if err != nil {
		t.Fatal(err)
	}
	around := &surroundings{}
	s := New(Config{Node: "n1", Volumes: around, Local: disk, Link: around, Events: around})
	s.see(taker)

	ctx := t.Context()
	_, backup := s.MountVolume(ctx, taker)
	for _, tt := range []struct {
		name string
		err  error
	}{
		{"pod", s.CheckOwner(taker)},
		{"backup", backup},
		{"import", s.ImportVolume(ctx, taker.Name, "uid", claims.TransferOf(taker).ID, strings.NewReader(""))},
		{"export", s.ExportVolume(ctx, taker.Name, "uid", time.Minute, io.Discard)},
	} {
		if !errors.Is(tt.err, apierr.ErrForbidden) {
			t.Errorf("%s: %v, want a refusal", tt.name, tt.err)
		}
	}
	if err := errors.Join(s.markUsed(ctx), s.release(ctx, taker)); err != nil {
		t.Fatal(err)
	}
	for _, described := range []*corev1.PersistentVolume{s.description(taker.Name), s.replacedDescription(taker)} {
		if got := dataOf(described); !strings.Contains(got, "victim/photos") {
			t.Errorf("the data are those of %s, want victim/photos", got)
		}
	}
}
