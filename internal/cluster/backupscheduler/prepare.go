package backupscheduler

import (
	"context"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// prepare returns e, or a copy of it, whose repository exists, has a key for the node, and has no lock of a
// dead task.
func (v view) prepare(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	switch {
	case !e.IsState() && e.KeyID == "":
		return v.createRepository(ctx, e)
	case e.Locked:
		return v.removeLocks(ctx, e)
	default:
		return e, nil
	}
}

// maxAbandoned limits the names that a volume gives up by itself, since a server may claim to have them all.
const maxAbandoned = 10

// createRepository creates a volume's repository, unless that has been done but not recorded. It never
// recreates a repository that has had backups, because then KeyID is known.
func (v view) createRepository(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	// This opens the state's repository, whose damage is no reason to close the series.
	if err := v.verify(ctx); err != nil {
		return nil, err
	}
	identity, err := v.openOrCreate(ctx, e)
	if errors.Is(err, restic.ErrPassword) || errors.Is(err, restic.ErrUnfinished) {
		taken := fmt.Errorf("%s has a repository %s that this cluster has not created, or not completely; "+
			"`wherry backup now` tries another name", v.Location.Address, e.Name)
		return nil, errors.Join(taken, v.abandon(ctx, e))
	}
	if err != nil {
		return nil, err
	}
	return v.recordPrepared(ctx, e, identity)
}

// openOrCreate creates a missing repository. It accepts an existing one only if the series' password opens it.
func (v view) openOrCreate(ctx context.Context, e *backupcatalog.Entry) (restic.Identity, error) {
	repo := v.withOwnKey(e)
	id, err := repo.ID(ctx)
	if errors.Is(err, restic.ErrMissing) {
		return repo.Create(ctx, v.Passphrase)
	} else if err != nil {
		return restic.Identity{}, err
	}
	keyID, err := repo.CurrentKey(ctx)
	return restic.Identity{ID: id, KeyID: keyID}, err
}

// abandon closes a series whose repository is unusable, so that the next attempt takes another name.
func (v view) abandon(ctx context.Context, e *backupcatalog.Entry) error {
	abandoned := 0
	for _, other := range v.Data() {
		if other.VolumeUID == e.VolumeUID && other.Closed && other.KeyID == "" {
			abandoned++
		}
	}
	if abandoned >= maxAbandoned {
		return fmt.Errorf("%d names were taken already: check who writes to the location, and pass --new", abandoned)
	}
	return v.update(ctx, e, func(s *backupcatalog.Series) { s.Closed = true })
}

// removeLocks removes the locks that a dead task has left in a repository.
func (v view) removeLocks(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	if err := v.withOwnKey(e).Unlock(ctx, true); err != nil {
		return nil, err
	}
	return v.recordPrepared(ctx, e, restic.Identity{ID: e.RepositoryID, KeyID: e.KeyID})
}

// recordPrepared records that a repository has a key and no lock, and returns a copy of e with that key.
func (v view) recordPrepared(
	ctx context.Context, e *backupcatalog.Entry, identity restic.Identity,
) (*backupcatalog.Entry, error) {
	err := v.update(ctx, e, func(s *backupcatalog.Series) {
		s.RepositoryID = identity.ID
		s.KeyID = identity.KeyID
		s.Locked = false
	})
	if err != nil {
		return nil, err
	}
	prepared := *e
	prepared.RepositoryID = identity.ID
	prepared.KeyID = identity.KeyID
	return &prepared, nil
}
