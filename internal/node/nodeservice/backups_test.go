package nodeservice

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestStopCancelsJobs checks that a job which noded's end has cut off does not report its results.
func TestStopCancelsJobs(t *testing.T) {
	testkit.Leaks(t)
	running, stop := context.WithCancel(t.Context())
	defer stop()
	b := NewBackups(func(ctx context.Context, _ job.Job, _ http.Handler) []job.Result {
		stop()
		<-ctx.Done()
		return []job.Result{{Error: "canceled"}}
	})
	stopped := make(chan error, 1)
	go func() { stopped <- b.Run(running) }()
	answer, err := b.RunBackupJob(t.Context(), &internalv1.RunBackupJobRequest{Kind: string(job.Probe)})
	if !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("got %v, %v; want Unavailable", answer, err)
	}
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}
