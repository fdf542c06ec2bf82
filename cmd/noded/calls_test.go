package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// TestBackupJobThroughAFollower checks that a job's requests for its repositories return to the member that
// sent the job, although the node's primary session is that to the leader.
func TestBackupJobThroughAFollower(t *testing.T) {
	c := up(t, 2)
	const repository = "demo_data_a_b"
	dir := t.TempDir()
	err := errors.Join(
		os.Mkdir(filepath.Join(dir, repository), 0o700),
		os.WriteFile(filepath.Join(dir, repository, "config"), []byte("the configuration"), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	volume := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Name: "data"}}}
	j := job.Job{Kind: job.Backup, Volumes: []job.Volume{{Object: volume, Repository: repository}}}
	for i, m := range c.members {
		results, err := m.calls.Backups.RunJob(t.Context(), "n1", j, m.calls.Backups.Directory("n1", dir))
		if err != nil || results[0].Note != "the configuration" {
			t.Errorf("member %d: got %+v, %v; want the repository's file as the note", i, results, err)
		}
	}
}

// readConfig is a backup job that returns the file config of its repository as the note.
func readConfig(ctx context.Context, j job.Job, files http.Handler) []job.Result {
	w := httptest.NewRecorder()
	files.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+j.Volumes[0].Repository+"/config", nil))
	return []job.Result{{Note: w.Body.String()}}
}

// TestPanicEndsOnlyTheCall sends a job without volumes, at which readConfig panics.
func TestPanicEndsOnlyTheCall(t *testing.T) {
	c := up(t, 1)
	client := c.members[0].nodes.Client("n1")
	if _, err := client.RunBackupJob(t.Context(), &internalv1.RunBackupJobRequest{}); !errors.Is(err, apierr.ErrInternal) {
		t.Errorf("got %v, want an internal error", err)
	}
	if _, err := client.ListImages(t.Context(), &internalv1.NodeListImagesRequest{}); err != nil {
		t.Errorf("the next call: %v", err)
	}
}
