package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// followRetry is the delay before a failed watch is started again.
const followRetry = time.Second

// RemoveNode implements wherryv1.ClusterServer. It removes the pinned key first, so
// that the node cannot register again. If it fails half way, calling it again resumes
// the removal.
func (s *Server) RemoveNode(ctx context.Context, r *wherryv1.RemoveNodeRequest) (*wherryv1.RemoveNodeResponse, error) {
	u, err := s.master(ctx, "remove nodes")
	if err != nil {
		return nil, err
	}
	if r.GetName() == "" {
		return nil, apierr.Required("name")
	}
	name := r.GetName()
	stranded, err := claimsOnNode(ctx, s.cfg.Store, name)
	if err != nil {
		return nil, err
	}
	known, err := s.identities.unpinNode(ctx, name, r.GetValidateOnly())
	if err != nil {
		return nil, err
	}
	err = s.cfg.As(u).Delete(ctx, api.Key{Resource: "nodes", Name: name}, deletion(r.GetValidateOnly()))
	if err != nil && !(known && errors.Is(err, apierr.ErrNotFound)) {
		if known && !r.GetValidateOnly() {
			err = fmt.Errorf("node %q can no longer connect, but its Node object was not deleted; run the command again: %w", name, err)
		}
		return nil, err
	}
	if !r.GetValidateOnly() {
		s.cfg.Log.Info("node removed", "node", name)
	}
	return &wherryv1.RemoveNodeResponse{StrandedClaims: stranded}, nil
}

// claimsOnNode returns the claims that depend on a node's data, by namespace and name.
func claimsOnNode(ctx context.Context, st store.Store, node string) ([]*wherryv1.Subject, error) {
	snap, err := st.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	volumes, err := store.List[*corev1.PersistentVolume](snap, "persistentvolumes", "")
	if err != nil {
		return nil, err
	}
	find := func(namespace, name string) *corev1.PersistentVolumeClaim {
		key := api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: name}
		claim, _ := snap.Lookup(key).(*corev1.PersistentVolumeClaim)
		return claim
	}
	var stranded []*wherryv1.Subject
	for _, v := range volumes {
		if claim := claims.ClaimOf(v, find); claim != nil && claims.Home(v) == node && !failsOver(snap, v) {
			stranded = append(stranded, &wherryv1.Subject{Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name})
		}
	}
	slices.SortFunc(stranded, func(a, b *wherryv1.Subject) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return stranded, nil
}

// failsOver reports whether a volume is replicated, and its secondary can take over now.
func failsOver(snap *store.Snapshot, v *corev1.PersistentVolume) bool {
	r, _ := claims.ReplicationOf(v)
	secondary, _ := snap.Lookup(api.Key{Resource: "nodes", Name: r.Secondary}).(*corev1.Node)
	return r.InSync && r.Unverified == 0 && r.SecondaryReady(secondary)
}

// NodeKey returns the hash of the key with which a node can connect, or "" if there is none.
func NodeKey(snap *store.Snapshot, node string) (string, error) {
	id, _, err := record.Read[identity](snap, identityKey(pki.Node, node))
	if _, revoked := snap.Get(removedKey(id.Key)); revoked {
		return "", err
	}
	return id.Key, err
}

// unpinNode deletes a node's pinned key and marks the key as removed. It reports whether the node
// had a pinned key. With validateOnly it changes nothing.
func (s *identityStore) unpinNode(ctx context.Context, name string, validateOnly bool) (bool, error) {
	for range joinTries {
		snap, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return false, err
		}
		key := identityKey(pki.Node, name)
		id, revision, err := record.Read[identity](snap, key)
		if err != nil || revision == 0 {
			return false, err
		}
		if validateOnly {
			return true, nil
		}
		mark, err := record.Put(removedKey(id.Key), removed{pki.Node, name}, store.Cond{})
		if err != nil {
			return false, err
		}
		_, err = s.store.Commit(ctx, store.Command{Changes: []store.Change{
			{Op: store.Delete, Key: key, If: store.Cond{Revision: revision}}, mark,
		}})
		if _, lost := errors.AsType[*store.CompareError](err); !lost {
			return true, err
		}
	}
	return false, apierr.ServerTimeout("nodes", "remove", 0)
}

// FollowIdentities calls changed after every change of a pinned key that this replica
// applies, until ctx ends.
func (s *Server) FollowIdentities(ctx context.Context, changed func()) error {
	return s.Follow(ctx, store.Filter{Resource: identities}, func() error {
		changed()
		return s.identities.readRemoved(ctx)
	})
}

// Follow calls changed at once, and after every change of the selected records. If changed or the
// watch fails, Follow retries after followRetry.
func (s *Server) Follow(ctx context.Context, f store.Filter, changed func() error) error {
	return follow(ctx, s.cfg.Store, s.cfg.Log, f, changed)
}

func follow(ctx context.Context, st store.Store, log *slog.Logger, f store.Filter, changed func() error) error {
	for ctx.Err() == nil {
		if err := followOnce(ctx, st, f, changed); err != nil && ctx.Err() == nil {
			log.Debug("watch ended; restarting", "resource", f.Resource, "err", err)
		}
	}
	return nil
}

// followOnce returns when its watch ends.
func followOnce(ctx context.Context, st store.Store, f store.Filter, changed func() error) error {
	snap, err := st.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return pause(ctx, err)
	}
	w, err := st.Watch(ctx, f, snap.Revision())
	if err != nil {
		return pause(ctx, err)
	}
	defer w.Stop()
	for {
		if err := changed(); err != nil { // the first call covers changes from before the watch
			return pause(ctx, err)
		}
		if _, _, err := w.Next(ctx); err != nil {
			return err
		}
	}
}

// pause waits for followRetry, so that an unreadable state is not polled in a tight
// loop.
func pause(ctx context.Context, err error) error {
	wake.Sleep(ctx, followRetry)
	return err
}
