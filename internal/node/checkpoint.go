package node

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodelink"
)

// saveEvery is the minimum interval between two checkpoints.
const saveEvery = time.Second

// saveCheckpoints saves the state after it has changed. Changes that arrive within saveEvery are
// saved together.
func (n *Node) saveCheckpoints(ctx context.Context) {
	for n.changed(ctx, n.saveChanged, nil) {
		if err := n.save(); err != nil {
			n.log.Error("save checkpoint failed", "err", err)
			signal(n.saveChanged)
		}
		n.changed(ctx, nil, time.After(saveEvery))
	}
}

// saveLast saves what changed while the node was stopping, so that the state is complete if the
// machine boots without a control plane.
func (n *Node) saveLast() {
	select {
	case <-n.saveChanged:
		if err := n.save(); err != nil {
			n.log.Error("save checkpoint failed", "err", err)
		}
	default:
	}
	if err := n.tokens.store(); err != nil {
		n.log.Error("save tokens failed", "err", err)
	}
}

func (n *Node) save() error {
	n.mu.Lock()
	known := n.joined && n.revision > 0
	revision, objects := n.revision, slices.AppendSeq(make([]api.Object, 0, len(n.objects)), maps.Values(n.objects))
	w := &wherryv1.Welcome{
		Format: nodelink.Format, NodeUid: n.cluster.NodeUID, Controls: n.controls, ClusterDomain: n.cluster.Domain,
		ClusterDns: n.cluster.DNS, PodCidr: n.cluster.PodCIDR, ServiceCidr: n.cluster.ServiceCIDR,
	}
	n.mu.Unlock()
	if !known {
		return nil
	}
	data, err := encodeState(w, revision, objects) // without the lock: it takes long in a large cluster
	if err != nil {
		return err
	}
	return n.parts.Checkpoint.Save(data)
}

// encodeState returns the state to save: what the node knows about the cluster, and its objects as
// one delta.
func encodeState(w *wherryv1.Welcome, revision uint64, objects []api.Object) ([]byte, error) {
	d := &wherryv1.Delta{Revision: revision, Full: true}
	for _, o := range objects {
		a, err := api.ToAny(o)
		if err != nil {
			return nil, err
		}
		d.Put = append(d.Put, &wherryv1.NodeObject{Object: a})
	}
	head, err := proto.Marshal(w)
	if err != nil {
		return nil, err
	}
	body, err := proto.Marshal(d)
	if err != nil {
		return nil, err
	}
	return join(head, body), nil
}

// load returns the state in the checkpoint, or nil if there is none.
func (n *Node) load() (*nodelink.Update, error) {
	b, err := n.parts.Checkpoint.Load()
	if err != nil || b == nil {
		return nil, err
	}
	head, body, err := split(b)
	if err != nil {
		return nil, err
	}
	var w wherryv1.Welcome
	var d wherryv1.Delta
	if err := proto.Unmarshal(head, &w); err != nil {
		return nil, fmt.Errorf("read checkpoint: %w", err)
	}
	if err := proto.Unmarshal(body, &d); err != nil {
		return nil, fmt.Errorf("read checkpoint: %w", err)
	}
	u, err := nodelink.Decode(&d)
	if err != nil {
		return nil, err
	}
	n.cluster = nodelink.Cluster{NodeUID: w.GetNodeUid(), Domain: w.GetClusterDomain(), DNS: w.GetClusterDns(), PodCIDR: w.GetPodCidr(), ServiceCIDR: w.GetServiceCidr()}
	n.joined = true
	if len(w.GetControls()) > 0 {
		n.controls = w.GetControls()
	}
	n.link.Know(w.GetControls(), d.GetRevision())
	return u, nil
}

// join packs two messages into one; split reverses it.
func join(a, b []byte) []byte {
	out := binary.AppendUvarint(nil, uint64(len(a)))
	return append(append(out, a...), b...)
}

// split unpacks the messages of join.
func split(data []byte) (a, b []byte, err error) {
	n, k := binary.Uvarint(data)
	if k <= 0 || n > uint64(len(data)-k) {
		return nil, nil, fmt.Errorf("checkpoint is damaged; delete it, and noded fetches its assignment from the control plane")
	}
	return data[k : k+int(n)], data[k+int(n):], nil //nolint:gosec // bounded by len(data)
}
