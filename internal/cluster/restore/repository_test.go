package restore

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestReadRepository reads the state with the real restic.
func TestReadRepository(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	password := backupcatalog.Config{Passphrase: "secret"}.Password(job.StateRepository)
	r := restic.Repository{Location: restic.Location{Address: dir}, Name: job.StateRepository, Password: password}
	_, err := r.Create(t.Context())
	must(t, err)
	state := stateBackup(t)
	taken, err := r.Backup(t.Context(), restic.Source{Stream: bytes.NewReader(state), File: "state.gz", Tag: "tag"})
	must(t, err)
	row := regexp.MustCompile(fmt.Sprintf(`\n  %s +\w+ +%dKi `, taken.ID, (len(state)+1023)/1024))

	var printed strings.Builder
	_, err = Repository{Address: dir, At: "2000-01-01"}.Read(t.Context(), "c9", []byte("secret"), &printed)
	if !errors.Is(err, apierr.ErrNotFound) || !row.MatchString(err.Error()) {
		t.Errorf("a time before the backup: got %v, want NotFound with %q", err, row)
	}

	at := time.Date(2200, 1, 2, 0, 0, 0, 0, time.UTC)
	b, err := Repository{Address: dir, At: at.Format(time.RFC3339)}.Read(t.Context(), "c9", []byte("secret"), &printed)
	must(t, err)
	if !row.MatchString(printed.String()) {
		t.Errorf("printed %q, want %q", &printed, row)
	}
	config, _, err := record.Read[backupcatalog.Config](b.State.Snapshot(), backupcatalog.ConfigKey)
	must(t, err)
	if got, want := config.Location.Address, "c9:"+dir; got != want {
		t.Errorf("the restored cluster's repository: got %q, want %q", got, want)
	}
	recovery, _, err := record.Read[backupcatalog.Recovery](b.State.Snapshot(), backupcatalog.RecoveryKey)
	must(t, err)
	if !recovery.At.Equal(at) {
		t.Errorf("the volumes are recovered as of %v, want %v", recovery.At, at)
	}
	printed.Reset()
	must(t, Cluster(b, newTarget(t), &printed))
	if result, _, _ := strings.Cut(printed.String(), "\n\n"); strings.Contains(result, "\n") {
		t.Errorf("the first paragraph is %q, want only the result, which `wherry cluster create` passes on", result)
	}
}
