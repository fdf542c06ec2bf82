package host

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestMissingJournalIsAFault(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "socket")
	faketime.Test(t, func(t *testing.T) {
		log, list := faults.Collect(slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { watchJournal(ctx, socket, log) })
		synctest.Wait()
		if got := fmt.Sprint(list.All()); !strings.Contains(got, "journal-logs") {
			t.Errorf("without a journal, the faults are %s, want the setting's name", got)
		}
		if err := os.WriteFile(socket, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * journalPeriod)
		if got := list.All(); len(got) > 0 {
			t.Errorf("with a journal, the faults are %v", got)
		}
	})
}
