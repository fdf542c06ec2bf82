package volumeservice

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// nodes reaches the data on the nodes, with the rights of one user.
type nodes struct {
	client    func(name string) internalv1.NodeClient
	authorize func(t api.Target, verb string) error
}

// open returns the client of a node, if the user may perform verb on the node's proxy subresource.
func (n nodes) open(node, verb string) (volumedata.Client, error) {
	if err := n.authorize(api.Target{Version: "v1", Resource: "nodes", Subresource: "proxy", Name: node}, verb); err != nil {
		return volumedata.Client{}, err
	}
	return volumedata.Client{Name: node, Node: n.client(node)}, nil
}

// Look implements transfers.Nodes.
func (n nodes) Look(ctx context.Context, node, volume string) error {
	data, err := n.open(node, "get")
	if err != nil {
		return err
	}
	switch found, err := data.Look(ctx, volume); {
	case err != nil:
		return apierr.Unavailable("%s", err.Error()) // no other kind may pass for an answer about the data
	case found == volumedata.Absent:
		return fmt.Errorf("node %s: %w", node, apierr.NotFound("persistentvolumes", volume))
	case found == volumedata.Busy:
		return apierr.Conflict("persistentvolumes", volume, errors.New("its data are in use"))
	}
	return nil
}

// Deleted implements transfers.Nodes.
func (n nodes) Deleted(ctx context.Context, node string) ([]corev1.PersistentVolume, error) {
	data, err := n.open(node, "get")
	if err != nil {
		return nil, err
	}
	list, err := data.Deleted(ctx)
	if err != nil {
		err = apierr.Unavailable("%s", err.Error()) // a node must not end the whole list by answering Forbidden
	}
	return list, err
}
