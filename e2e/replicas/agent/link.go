package main

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/network/replicalink"
)

// LinkCall has the arguments of [replicalink.Link.Apply].
type LinkCall struct {
	Volumes []replicalink.Volume
	Nodes   replicalink.Nodes
}

// LinkState has the node's key, and the problem of the first volume's peer.
type LinkState struct{ Key, Problem string }

// Link applies the link as a noded does that has just started.
func (*Agent) Link(c LinkCall, state *LinkState) (err error) {
	link, err := replicalink.Open("")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, link.Close()) }()
	if err := link.Apply(context.Background(), c.Volumes, c.Nodes); err != nil {
		return err
	}
	if len(c.Volumes) > 0 {
		state.Problem = link.Problem(c.Volumes[0].Peer)
	}
	state.Key, err = link.Key()
	return err
}
