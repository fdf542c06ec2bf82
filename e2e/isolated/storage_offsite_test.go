package isolated

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestBackupFaults is the short form of TestOffsiteFaults. Each fault is tied to a request of restic, not to a time.
func TestBackupFaults(t *testing.T) {
	b := fixture.NewFaultBed(t, harness.OwnBed(t, "backupfaults", 3, 1, ""))
	// The pause is so long that only the handling of a fault can thaw the volume.
	b.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=backup-max-pause=10m --from-literal=backup-retention=false")
	b.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags)
	b.Write("first")
	b.AwaitSessions()
	b.DuringBackup(b.KillNoded, "second")
	b.DuringBackup(b.KillLeader, "saved")
	b.Sh(testbed.Client, "wherry backup now data-db-0")
	b.Write("unsaved")
	b.DuringRestore(b.KillNoded)
	b.Has("db-0", "saved")
}
