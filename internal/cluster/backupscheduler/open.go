package backupscheduler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// repository is what the scheduler needs of restic.Repository.
type repository interface {
	ID(ctx context.Context) (string, error)
	Init(ctx context.Context) error
	AddKey(ctx context.Context, password string) error
	CurrentKey(ctx context.Context) (string, error)
	Unlock(ctx context.Context, all bool) error
	Snapshots(ctx context.Context) ([]restic.Snapshot, error)
	Backup(ctx context.Context, s restic.Source) (restic.Summary, error)
	Dump(ctx context.Context, snapshot, file string, read func(io.Reader) error) error
	Check(ctx context.Context) error
	Forget(ctx context.Context, snapshots []string) error
	Prune(ctx context.Context) error
}

// withPassphrase returns a repository that is opened as a user opens it.
func (v view) withPassphrase(name string) repository {
	return v.open(name, v.Passphrase, "")
}

// withOwnKey returns the repository of a series, opened by the key that its node gets.
func (v view) withOwnKey(e *backupcatalog.Entry) repository {
	return v.open(e.Name, v.Password(e.Name), e.KeyID)
}

func (v view) open(name, password, keyID string) repository {
	r := restic.Repository{
		Location:   v.Location,
		Remote:     v.remote(),
		Name:       name,
		Password:   password,
		KeyID:      keyID,
		Memory:     v.Settings.Memory,
		Background: func(int) error { return nil },
	}
	if v.fakeRestic != nil {
		return v.fakeRestic(r)
	}
	return r
}

// remote returns the handler for a directory on one node, or nil for other locations.
func (v view) remote() http.Handler {
	node, dir := v.Location.Directory()
	if node == "" {
		return nil
	}
	if v.hasNode(node) {
		return v.Transport.Directory(node, dir)
	}
	advice := node + " is not a node: mount the disk on a node, and run `wherry backup configure NODE:" + dir + "`"
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, advice, http.StatusBadGateway)
	})
}

// verify returns an error unless the location still has the repository that was configured.
func (v view) verify(ctx context.Context) error {
	id, err := v.withPassphrase(job.StateRepository).ID(ctx)
	if errors.Is(err, restic.ErrPassword) || err == nil && id != v.ID {
		return fmt.Errorf("%s has another repository than before: "+
			"bring that back, or run `wherry backup configure` again", v.Location.Address)
	}
	return err
}
