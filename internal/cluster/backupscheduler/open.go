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

// identifiable is a repository that can only be asked for its ID.
type identifiable interface {
	ID(ctx context.Context) (string, error)
}

// repository is what the scheduler needs of restic.Repository.
type repository interface {
	identifiable
	Create(ctx context.Context, others ...string) (restic.Identity, error)
	CurrentKey(ctx context.Context) (string, error)
	Unlock(ctx context.Context, all bool) error
	Snapshots(ctx context.Context) ([]restic.Snapshot, error)
	Backup(ctx context.Context, s restic.Source) (restic.Summary, error)
	Dump(ctx context.Context, snapshot, file string, read func(io.Reader) error) error
	Check(ctx context.Context) error
	Forget(ctx context.Context, snapshots []string) error
	Prune(ctx context.Context) error
}

// withPassphrase returns a repository that is opened as a user opens it. It may be any repository of the
// location, so nothing can be read from it or written to it.
func (v view) withPassphrase(name string) identifiable {
	return v.open(name, v.Passphrase, "")
}

// withOwnKey returns the repository of a series, opened by the password that opens no other.
func (v view) withOwnKey(e *backupcatalog.Entry) repository {
	if e.IsState() {
		return v.stateRepository()
	}
	return v.open(e.Name, v.Password(e.Name), e.KeyID)
}

// stateRepository is withOwnKey for the state.
func (v view) stateRepository() repository {
	return v.open(job.StateRepository, v.Password(job.StateRepository), v.KeyID)
}

func (v view) open(name, password, keyID string) repository {
	r := restic.Repository{
		Location: v.Location,
		Remote:   v.remote(),
		Name:     name,
		Password: password,
		KeyID:    keyID,
		Memory:   v.Settings.Memory,
	}
	if !v.awaited {
		r.Background = func(int) error { return nil }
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
	id, err := v.stateRepository().ID(ctx)
	otherID := err == nil && id != v.ID
	if otherID || errors.Is(err, restic.ErrPassword) {
		return fmt.Errorf("%s has another repository than before: "+
			"bring that back, or run `wherry backup configure` again", v.Location.Address)
	}
	return err
}

// errForeignState means that the passphrase opens the state's repository, but the state's password does not.
var errForeignState = errors.New("the repository " + job.StateRepository + " was not created for a cluster's " +
	"state: somebody has replaced it, or its creation was cut off; bring the original back, or use another address")

// explainRefusal distinguishes a wrong passphrase from a repository that has taken the place of the state's.
func explainRefusal(ctx context.Context, refusal error, withPassphrase identifiable) error {
	if !errors.Is(refusal, restic.ErrPassword) {
		return refusal
	}
	if _, err := withPassphrase.ID(ctx); err != nil {
		return refusal
	}
	return errForeignState
}

// explainReplaced rewords the refusal of a series' own password, which no user has entered.
func explainReplaced(err error, e *backupcatalog.Entry) error {
	if errors.Is(err, restic.ErrPassword) {
		return fmt.Errorf("the repository %s has been replaced, or has lost its key", e.Name)
	}
	return err
}
