package cluster

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/store"
)

// Limits and intervals for sealing records again.
const (
	resealRecords  = 64
	resealBytes    = 512 << 10
	resealInterval = time.Hour
	resealRetry    = 5 * time.Second
	resealTimeout  = time.Minute
)

// Reseal seals again every record that is not sealed with the newest data key, as
// after a rotation. It runs on the leader until ctx ends.
func (s *Server) Reseal(ctx context.Context) error {
	for ctx.Err() == nil {
		next := resealInterval
		from, err := s.resealer.sealAll(ctx)
		if err != nil {
			s.cfg.Log.Warn("reseal state failed; retrying", "err", err, "retry", resealRetry)
			next = resealRetry
		}
		if err := s.resealer.awaitKeys(ctx, from, next); err != nil {
			s.cfg.Log.Debug("watch of the data keys ended", "err", err)
		}
	}
	return nil
}

// resealer seals all records with the newest key, and drops the older keys.
type resealer struct {
	store   store.Store
	keyring *Keyring
	log     *slog.Logger
}

// awaitKeys waits until the data keys change, for at most d.
func (s *resealer) awaitKeys(ctx context.Context, from uint64, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	key := dataKeysKey()
	w, err := s.store.Watch(ctx, store.Filter{Resource: key.Resource, Name: key.Name}, from)
	if err != nil {
		<-ctx.Done()
		return err
	}
	defer w.Stop()
	if _, _, err := w.Next(ctx); err != nil && ctx.Err() == nil {
		<-ctx.Done()
		return err
	}
	return nil
}

// sealAll makes one pass over the state and returns the revision that it has read.
func (s *resealer) sealAll(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, resealTimeout)
	defer cancel()
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return 0, err
	}
	keys, _, _, err := s.keyring.keysAt(snap)
	if err != nil {
		return snap.Revision(), err
	}
	newest := keys[len(keys)-1].ID()
	total := 0
	for {
		batch, more := stale(snap, newest)
		if len(batch) == 0 {
			break
		}
		n, err := s.reseal(ctx, batch)
		total += n
		if err != nil {
			return snap.Revision(), err
		}
		if snap, err = s.store.Snapshot(ctx, store.At{Level: store.Linearizable}); err != nil {
			return 0, err
		}
		if !more {
			break
		}
	}
	if total > 0 {
		s.log.Info("records resealed with the newest key", "records", total, "key", newest)
	}
	if len(keys) > 1 {
		return snap.Revision(), s.dropOld(ctx, snap)
	}
	return snap.Revision(), nil
}

// stale returns a batch of records that are not sealed with the newest key, opened and
// ready to be written again, and whether there are more.
func stale(snap *store.Snapshot, newest uint32) (out []*api.Record, more bool) {
	raw := snap.Raw()
	var resources []string
	for r := range raw.Resources() {
		if seal.Covers(r) {
			resources = append(resources, r)
		}
	}
	size := 0
	for _, resource := range resources {
		for r := range raw.Scan(resource, "", api.Key{}) {
			if id, err := seal.KeyOf(r.Bytes); err != nil || id == newest {
				continue // unreadable records are left alone
			}
			open, ok := snap.Get(r.Key)
			if !ok || seal.Is(open.Bytes) {
				continue
			}
			size += len(open.Bytes)
			full := len(out) == resealRecords || size > resealBytes
			if full && len(out) > 0 { // the first record is taken however large, or it would never be resealed
				return out, true
			}
			out = append(out, open)
		}
	}
	return out, false
}

// reseal writes records back unchanged, which seals them with the newest key. It skips records that
// were written in the meantime, because that write has used the newest key.
func (s *resealer) reseal(ctx context.Context, records []*api.Record) (n int, err error) {
	for _, r := range records {
		_, err := s.store.Commit(ctx, store.Command{Changes: []store.Change{
			{Op: store.Put, If: store.Cond{Revision: r.Revision}, Key: r.Key, Record: r},
		}})
		var lost *store.CompareError
		switch {
		case err == nil:
			n++
		case !errors.As(err, &lost):
			return n, err
		}
	}
	return n, nil
}

// dropOld deletes data keys that no record is sealed with. It always keeps the two newest keys,
// because a lagging member may still seal with the previous key.
func (s *resealer) dropOld(ctx context.Context, snap *store.Snapshot) error {
	keys, wraps, revision, err := s.keyring.keysAt(snap)
	if err != nil || len(keys) < 3 {
		return err
	}
	used := map[uint32]bool{keys[len(keys)-1].ID(): true, keys[len(keys)-2].ID(): true}
	raw := snap.Raw()
	for resource := range raw.Resources() {
		if !seal.Covers(resource) {
			continue
		}
		for r := range raw.Scan(resource, "", api.Key{}) {
			if id, err := seal.KeyOf(r.Bytes); err == nil {
				used[id] = true
			}
		}
	}
	needed := slices.DeleteFunc(keys, func(k seal.Key) bool { return !used[k.ID()] })
	if len(needed) == len(wraps) {
		return nil
	}
	all, err := holders(snap)
	if err != nil {
		return err
	}
	change, err := putKeys(needed, all, wraps, store.Cond{Revision: revision})
	if err != nil {
		return err
	}
	_, err = s.store.Commit(ctx, store.Command{Changes: []store.Change{change}})
	if _, ok := errors.AsType[*store.CompareError](err); ok {
		return nil
	}
	return err
}

// RotateTokenKey implements wherryv1.ClusterServer.
func (s *Server) RotateTokenKey(ctx context.Context, r *wherryv1.RotateTokenKeyRequest) (*wherryv1.RotateTokenKeyResponse, error) {
	if _, err := s.master(ctx, "rotate the token key"); err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		_, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable}) // a rotation needs only a leader
		return &wherryv1.RotateTokenKeyResponse{}, err
	}
	id, accepted, err := s.cfg.RotateTokens(ctx, r.GetFinish())
	if err != nil {
		return nil, err
	}
	s.cfg.Log.Info("token key rotated", "key", id, "accepted", accepted)
	return &wherryv1.RotateTokenKeyResponse{Key: id, Accepted: int32(accepted)}, nil
}

// RotateSealingKey implements wherryv1.ClusterServer.
func (s *Server) RotateSealingKey(ctx context.Context, r *wherryv1.RotateSealingKeyRequest) (*wherryv1.RotateSealingKeyResponse, error) {
	if _, err := s.master(ctx, "rotate the sealing key"); err != nil {
		return nil, err
	}
	for range joinTries {
		snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return nil, err
		}
		change, err := s.cfg.Keyring.rotate(snap, "")
		if err != nil {
			return nil, err
		}
		if r.GetValidateOnly() {
			return &wherryv1.RotateSealingKeyResponse{}, nil
		}
		_, err = s.cfg.Store.Commit(ctx, store.Command{Changes: []store.Change{change}})
		if _, ok := errors.AsType[*store.CompareError](err); ok {
			continue
		} else if err != nil {
			return nil, err
		}
		all := s.cfg.Keyring.Keys()
		id := all[len(all)-1].ID()
		s.cfg.Log.Info("sealing key rotated", "key", id)
		return &wherryv1.RotateSealingKeyResponse{Key: int32(id)}, nil
	}
	return nil, apierr.ServerTimeout("members", "rotate", 0)
}
