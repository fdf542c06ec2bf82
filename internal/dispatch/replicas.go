package dispatch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// maxConflicts limits how often a call reads a volume again that another writer has changed.
const maxConflicts = 20

// replicaEdit returns a volume's replication after a node's call. With an error, the result is the present replication, or the
// zero value if the volume has none.
type replicaEdit func(snap *store.Snapshot, v *corev1.PersistentVolume, node string) (claims.Replication, error)

// ChangeReplica implements internalv1.NodesServer.
func (s *Server) ChangeReplica(ctx context.Context, req *internalv1.ChangeReplicaRequest) (*internalv1.ChangeReplicaResponse, error) {
	c := replicas.Change{Kind: replicas.Kind(req.GetKind()), Epoch: req.GetEpoch(), Secret: req.GetSecret()}
	edit := func(snap *store.Snapshot, v *corev1.PersistentVolume, node string) (claims.Replication, error) {
		if c.Kind == replicas.Verify {
			if err := json.Unmarshal(req.GetStored(), &c.Stored); err != nil {
				return claims.Replication{}, apierr.BadRequest("stored must be a record as JSON: %v", err)
			}
		}
		c.Node = node
		if r, replicated := claims.ReplicationOf(v); replicated {
			return changed(snap, v, r, req.GetId(), c)
		}
		return s.recalled(snap, v, req.GetId(), c)
	}
	r, err := s.editReplication(ctx, req.GetVolume(), edit)
	answer := &internalv1.ChangeReplicaResponse{Conflict: errors.Is(err, replicas.ErrConflict)}
	switch {
	case answer.GetConflict(), errors.Is(err, replicas.ErrRefused), errors.Is(err, replicas.ErrForbidden):
		answer.Refusal = err.Error()
	case err != nil:
		return nil, err
	}
	answer.Replication, err = json.Marshal(r)
	return answer, err
}

// changed returns the replication r of a volume after a node's change. id is the ID of the replication that the node has stored.
func changed(
	snap *store.Snapshot, v *corev1.PersistentVolume, r claims.Replication, id string, c replicas.Change,
) (claims.Replication, error) {
	if c.Kind == replicas.Verify {
		return verified(v, r, id, c)
	}
	if id != r.ID {
		return r, replicas.ErrConflict
	}
	secondary, _ := snap.Lookup(api.Key{Resource: "nodes", Name: r.Secondary}).(*corev1.Node)
	record, err := r.Apply(c, r.SecondaryReady(secondary))
	r.Record = record // unchanged after an error
	return r, err
}

// verified is changed for a Verify. A stored record may be a lie, so a node that only such a record names must know the
// replication. Otherwise a node could give any other node a replica, and so a link to itself.
func verified(v *corev1.PersistentVolume, r claims.Replication, id string, c replicas.Change) (claims.Replication, error) {
	record, err := r.Apply(c, false)
	if err != nil {
		return r, err
	}
	// The lost history may have had a later replication of the volume, so Verify compares only the epochs.
	adopts := c.Stored.Epoch > r.Epoch
	unknown := !adopts && id != r.ID && slices.Contains(r.Unconfirmed, c.Node)
	next := r
	switch {
	case adopts && c.Stored.Epoch >= r.Unverified: // no later restore could exceed such an epoch
		return r, fmt.Errorf("%w: the stored record is later than the restore", replicas.ErrRefused)
	case adopts && id != r.ID:
		next = claims.Replication{ID: id}
	case unknown && c.Node == r.Primary:
		return r, fmt.Errorf("%w: another node names node %s as the primary, which has never had this replication: "+
			"`wherry volume promote` chooses the primary", replicas.ErrRefused, c.Node)
	case unknown: // the secondary has never joined, so the controller may choose any other node
		record = replicas.Record{Epoch: record.Epoch, Primary: record.Primary, Failed: record.Failed, Unverified: record.Unverified}
	}
	next.Record = record
	next.Unconfirmed = slices.DeleteFunc(next.Nodes(), func(node string) bool {
		// The caller confirms only itself. Another node counts if the volume had it before, and not just on a node's word.
		confirmedBefore := slices.Contains(claims.Holders(v), node) && !slices.Contains(r.Unconfirmed, node)
		return node == c.Node || confirmedBefore
	})
	return next, nil
}

// recalled returns the replication of a volume whose conversion the control plane has lost in a restore. The volume's node still
// has a stored record. Its replica may be stale, so the nodes that the record names must verify the record.
func (s *Server) recalled(snap *store.Snapshot, v *corev1.PersistentVolume, id string, c replicas.Change) (claims.Replication, error) {
	rewound := s.cfg.Rewound != nil && s.cfg.Rewound(snap) != 0
	offersStoredRecord := c.Kind == replicas.Verify && c.Epoch == 0 && c.Stored.Epoch != 0
	// Without a restore, no conversion can have been lost, and a node must not make its volume replicated by itself.
	if !offersStoredRecord || !rewound || claims.MovingFrom(v) != "" {
		return claims.Replication{}, fmt.Errorf("%w: the volume is not replicated", replicas.ErrRefused)
	}
	c.Epoch = snap.Revision()
	r, err := verified(v, claims.Replication{ID: id, Record: replicas.Record{Primary: c.Node}.Restored(c.Epoch)}, id, c)
	if err != nil {
		return claims.Replication{}, err
	}
	return r, nil
}

// ReportReplica implements internalv1.NodesServer. It ignores a report about a replica that the volume no longer uses.
func (s *Server) ReportReplica(ctx context.Context, req *internalv1.ReportReplicaRequest) (*internalv1.ReportReplicaResponse, error) {
	edit := func(_ *store.Snapshot, v *corev1.PersistentVolume, node string) (claims.Replication, error) {
		var report claims.Report
		if err := json.Unmarshal(req.GetReport(), &report); err != nil {
			return claims.Replication{}, apierr.BadRequest("report must be a report as JSON: %v", err)
		}
		r, _ := claims.ReplicationOf(v)
		if r.ID != req.GetId() || !r.Has(node) {
			return r, replicas.ErrConflict
		}
		if r.Reports == nil {
			r.Reports = map[string]claims.Report{}
		}
		r.Reports[node] = report.Limited()
		return r, nil
	}
	if _, err := s.editReplication(ctx, req.GetVolume(), edit); err != nil && !errors.Is(err, replicas.ErrConflict) {
		return nil, err
	}
	return &internalv1.ReportReplicaResponse{}, nil
}

// editReplication stores the result of edit for the calling node, and returns that result. It writes again only after a
// conflict, so a write whose outcome is open never counts as a success.
func (s *Server) editReplication(ctx context.Context, volume string, edit replicaEdit) (claims.Replication, error) {
	u, err := s.cfg.Identify(ctx)
	if err != nil {
		return claims.Replication{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	writer := s.cfg.As(api.User{Name: admission.ReplicaCalls, Groups: []string{authz.Masters}})
	for range maxConflicts {
		// A refusal writes nothing, so only this read keeps a member that is behind from answering with an old record.
		snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return claims.Replication{}, err
		}
		node, isNode := authz.NodeName(u)
		v, exists := snap.Lookup(api.Key{Resource: "persistentvolumes", Name: volume}).(*corev1.PersistentVolume)
		if !isNode || !exists || !slices.Contains(claims.Holders(v), node) {
			why := fmt.Errorf("%q is not a node with a copy of this volume", u.Name)
			return claims.Replication{}, apierr.Forbidden("persistentvolumes", volume, why)
		}
		r, err := edit(snap, v, node)
		if err != nil {
			return r, err
		}
		written, err := writer.Update(ctx, claims.WithReplication(v, r))
		if errors.Is(err, apierr.ErrConflict) {
			continue
		}
		if err != nil {
			return claims.Replication{}, err
		}
		r, _ = claims.ReplicationOf(written.(*corev1.PersistentVolume))
		return r, nil
	}
	return claims.Replication{}, apierr.Unavailable("volume %s changes too often", volume)
}
