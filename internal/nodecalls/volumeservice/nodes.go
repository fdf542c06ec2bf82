package volumeservice

import (
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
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

// read is open for questions about the data.
func (n nodes) read(node string) (volumedata.Client, error) { return n.open(node, "get") }
