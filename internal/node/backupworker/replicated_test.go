package backupworker

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/backup/job"
)

func TestBackupNeedsThePrimary(t *testing.T) {
	b := newBed(t, "a", "b")
	released := 0
	b.readVolume = func(ctx context.Context, name string) (context.Context, func(), error) {
		if name == "a" {
			return nil, nil, errors.New("not the primary")
		}
		ctx, cancel := context.WithCancel(ctx)
		cancel() // the node steps down
		return ctx, func() { released++ }, nil
	}
	results := b.try(job.Backup)
	if !strings.Contains(results[0].Error, "not the primary") || results[1].Error == "" || released != 1 {
		t.Errorf("the backups ended with %q and %q, and released %d volumes; want two errors and 1",
			results[0].Error, results[1].Error, released)
	}
}
