package restore

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

// Repository selects a backup of the state among the scheduled backups.
type Repository struct {
	Address string
	// CredentialsFile has the credentials for the repository, if it needs any.
	CredentialsFile string
	// At is the ID of the backup to use, or the time of the latest, as statefile.ParseTime takes it. Empty
	// means the newest.
	At string
}

// Read reads the state from the repository, and changes it so that the cluster recovers its volumes from
// there. machine is the name of the member that restores. Read lists all backups of the state: to out, or in
// its error.
func (r Repository) Read(ctx context.Context, machine string, passphrase []byte, out io.Writer) (*statefile.Backup, error) {
	wanted, err := parseSelection(r.At, time.Now())
	if err != nil {
		return nil, err
	}
	credentials, err := statefile.Login(r.CredentialsFile)
	if err != nil {
		return nil, err
	}
	location, _, err := restic.Resolve(ctx, r.Address, credentials)
	if err != nil {
		return nil, err
	}
	all, err := backupscheduler.ListStates(ctx, location, string(passphrase))
	if err != nil {
		return nil, err
	}
	chosen, at, found := wanted.choose(all)
	listing := describeStates(all, chosen.ID, time.Now())
	if !found {
		return nil, apierr.New(apierr.ErrNotFound, "%s%s has no such backup of the cluster's state", listing, location.Address)
	}
	b, err := backupscheduler.ReadState(ctx, location, string(passphrase), kinds.Table(), chosen.ID)
	if err != nil {
		return nil, fmt.Errorf("%sread backup %s (--at selects another): %w", listing, chosen.ID, err)
	}
	fmt.Fprint(out, listing)
	keyring := cluster.OpenKeyring(b.Keys)
	b.State.Use(keyring)
	from := backupcatalog.Generation{ID: chosen.ID, Time: chosen.Time, Bytes: chosen.Bytes, Consistent: true, Found: true}
	command, err := backupcatalog.Restored(b.State.Snapshot(), from, at, func(former restic.Location) restic.Location {
		return relocate(former, location, machine)
	})
	if err != nil {
		return nil, err
	}
	sealed, err := command.Sealed(keyring)
	if err != nil {
		return nil, err
	}
	if _, err := b.State.Apply(sealed); err != nil {
		return nil, err
	}
	return b, nil
}

// relocate returns the location that the restored cluster uses, given where the machine has found the
// repository. Unless all machines had the former directory, only this machine has a directory now.
func relocate(former, found restic.Location, machine string) restic.Location {
	if strings.HasPrefix(found.Address, "/") && !strings.HasPrefix(former.Address, "/") {
		found.Address = machine + ":" + found.Address
	}
	return found
}
