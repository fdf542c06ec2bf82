package nodelink

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// ChangeReplica asks once for a change of a volume's record. id is the ID of the replication that the node has stored. The caller
// limits the time.
//
// A nil error means that this call has made the change, and the result is the state that the call has written. With
// replicas.ErrConflict or replicas.ErrRefused, the result is the present state, which may have another ID. With any other error
// the result is the zero value, and the change may still be committed.
func (c *Client) ChangeReplica(ctx context.Context, volume, id string, change replicas.Change) (claims.Replication, error) {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return claims.Replication{}, err
	}
	stored, err := json.Marshal(change.Stored)
	if err != nil {
		return claims.Replication{}, err
	}
	answer, err := internalv1.NewNodesClient(conn).ChangeReplica(ctx, &internalv1.ChangeReplicaRequest{
		Volume: volume,
		Id:     id,
		Kind:   string(change.Kind),
		Epoch:  change.Epoch,
		Secret: change.Secret,
		Stored: stored,
	})
	if err != nil {
		return claims.Replication{}, apierr.FromGRPC(err)
	}
	var r claims.Replication
	if err := json.Unmarshal(answer.GetReplication(), &r); err != nil {
		return claims.Replication{}, fmt.Errorf("decode the record of volume %s: %w", volume, err)
	}
	switch {
	case answer.GetConflict():
		return r, replicas.ErrConflict
	case answer.GetRefusal() != "":
		return r, refusal(answer.GetRefusal())
	}
	return r, nil
}

// refusal is replicas.ErrRefused in the control plane's words.
type refusal string

func (r refusal) Error() string { return string(r) }
func (r refusal) Unwrap() error { return replicas.ErrRefused }

// ReportReplica stores what the node says about its replica of a volume. A late call may overwrite a newer report, so the caller
// reports again whenever the volume shows another report than the caller's latest. The caller limits the time.
func (c *Client) ReportReplica(ctx context.Context, volume, id string, report claims.Report) error {
	conn, err := c.sessions.primaryConn()
	if err != nil {
		return err
	}
	text, err := json.Marshal(report)
	if err != nil {
		return err
	}
	_, err = internalv1.NewNodesClient(conn).ReportReplica(ctx, &internalv1.ReportReplicaRequest{Volume: volume, Id: id, Report: text})
	return apierr.FromGRPC(err)
}
