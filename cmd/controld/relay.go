package main

import (
	"context"
	"errors"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/cluster/peers"
)

// relay forwards the heartbeats that this member receives from nodes to the leader.
func (d *controld) relay(ctx context.Context) error {
	leader := &peers.Leader{
		Dialer: d.dial,
		Address: func() string {
			now, _ := d.raft.Leadership()
			return now.Address
		},
	}
	err := d.nodes.RelayHeartbeats(ctx, func(ctx context.Context, r *wherryv1.RelayRequest) error {
		conn, err := leader.Conn()
		if err != nil {
			return err
		}
		_, err = wherryv1.NewNodesClient(conn).Relay(ctx, r)
		return err
	})
	return errors.Join(err, leader.Close())
}
