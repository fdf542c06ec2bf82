package backupscheduler

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// prepare returns e, or a copy of it, whose repository exists, has a key for the node, and has no lock of a
// dead task.
func (v view) prepare(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	switch {
	case e.Claim != nil && e.KeyID == "":
		return v.createRepository(ctx, e)
	case e.Locked:
		return v.removeLocks(ctx, e)
	default:
		return e, nil
	}
}

// createRepository creates what is missing of a volume's repository. It never recreates a repository that
// has had backups, because then KeyID is known.
func (v view) createRepository(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	// This opens the state's repository, whose damage is no reason to close the series.
	if err := v.verify(ctx); err != nil {
		return nil, err
	}
	keyID, err := v.ensureKey(ctx, e)
	if errors.Is(err, restic.ErrUnfinished) {
		return nil, errors.Join(err, v.abandon(ctx, e))
	}
	if err != nil {
		return nil, err
	}
	return v.recordPrepared(ctx, e, keyID)
}

// ensureKey returns the ID of the node's key. It creates the repository and the key if they are missing.
func (v view) ensureKey(ctx context.Context, e *backupcatalog.Entry) (string, error) {
	keyID, err := v.withOwnKey(e).CurrentKey(ctx)
	switch {
	case errors.Is(err, restic.ErrMissing):
		if err := v.withPassphrase(e.Name).Init(ctx); err != nil {
			return "", err
		}
	case errors.Is(err, restic.ErrPassword): // an earlier attempt was cut off after Init
	default:
		return keyID, err
	}
	if err := v.withPassphrase(e.Name).AddKey(ctx, v.Password(e.Name)); err != nil {
		return "", err
	}
	return v.withOwnKey(e).CurrentKey(ctx)
}

// abandon closes a series whose repository is unusable, so that the next attempt takes another name.
func (v view) abandon(ctx context.Context, e *backupcatalog.Entry) error {
	return v.update(ctx, e, func(s *backupcatalog.Series) { s.Closed = true })
}

// removeLocks removes the locks that a dead task has left in a repository.
func (v view) removeLocks(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	if err := v.withOwnKey(e).Unlock(ctx, true); err != nil {
		return nil, err
	}
	return v.recordPrepared(ctx, e, e.KeyID)
}

// recordPrepared records that a repository has a key and no lock, and returns a copy of e with that key.
func (v view) recordPrepared(
	ctx context.Context, e *backupcatalog.Entry, keyID string,
) (*backupcatalog.Entry, error) {
	err := v.update(ctx, e, func(s *backupcatalog.Series) {
		s.KeyID = keyID
		s.Locked = false
	})
	if err != nil {
		return nil, err
	}
	prepared := *e
	prepared.KeyID = keyID
	return &prepared, nil
}
