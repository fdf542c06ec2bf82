package host

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

const journalPeriod = time.Minute

// WatchJournal reports a fault while the machine has no journal for the containers' logs. It returns when ctx ends.
func WatchJournal(ctx context.Context, log *slog.Logger) error {
	watchJournal(ctx, shim.JournalSocket, log)
	return nil
}

func watchJournal(ctx context.Context, socket string, log *slog.Logger) {
	for {
		_, err := os.Stat(socket)
		if err != nil {
			err = fmt.Errorf("%w: start systemd-journald, or remove journal-logs from noded.yaml and restart noded", err)
		}
		faults.Set(log, "containers' logs do not reach the journal", err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(journalPeriod):
		}
	}
}
