package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

// saveEvery is the minimum interval between two checkpoints.
const saveEvery = time.Second

// saveCheckpoints saves the state after it has changed. Changes that arrive within saveEvery are
// saved together.
func (n *Node) saveCheckpoints(ctx context.Context) {
	for ctx.Err() == nil {
		select { // wake.Wait may consume the signal and still return false, and then saveLast would miss the change
		case <-n.saveChanged:
		case <-ctx.Done():
			return
		}
		err := n.save()
		if n.wrote(err); err != nil {
			n.saveChanged.Send()
		}
		wake.Wait(ctx, nil, time.After(saveEvery))
	}
}

// saveLast saves what changed while the node was stopping, so that the state is complete if the
// machine boots without a control plane.
func (n *Node) saveLast() {
	if len(n.saveChanged) > 0 {
		if err := n.saveAll(); err != nil {
			n.log.Error("save checkpoint failed", "err", err)
		}
	}
	if err := n.tokens.store(); err != nil {
		n.log.Error("save tokens failed", "err", err)
	}
}

// noteUnsavedLocked records the objects that the next checkpoint has to include. Only objects that all nodes get,
// such as services, go to the journal. A change of the node's own objects replaces the checkpoint: an old Secret must
// leave the disk, and a deleted pod must not start again if the journal is lost.
func (n *Node) noteUnsavedLocked(changed map[api.Key]bool) {
	for key := range changed {
		if k := assignment.KindOf(key.Resource); k == nil || k.To != assignment.Everyone {
			n.unsaved = nil
		}
	}
	if n.unsaved != nil {
		maps.Copy(n.unsaved, changed)
	}
}

// save appends the changes to the checkpoint's journal. If that is not possible, it saves everything.
func (n *Node) save() error {
	n.mu.Lock()
	if n.unsaved == nil {
		n.mu.Unlock()
		return n.saveAll()
	}
	w, u := n.welcomeLocked(), nodelink.Update{Revision: n.revision}
	for key := range n.unsaved {
		if obj, ok := n.objects[key]; ok {
			u.Put = append(u.Put, obj)
		} else {
			u.Remove = append(u.Remove, &wherryv1.ObjectName{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
		}
	}
	n.unsaved = map[api.Key]bool{}
	n.mu.Unlock()
	data, err := encodeState(w, u)
	if err == nil {
		err = n.parts.Checkpoint.Append(data)
	}
	if err == nil {
		return nil
	}
	if !errors.Is(err, checkpoint.ErrJournalFull) {
		n.log.Warn("append to the checkpoint's journal failed; saving everything", "err", err)
	}
	return n.saveAll()
}

// saveAll replaces the checkpoint.
func (n *Node) saveAll() error {
	n.mu.Lock()
	if !n.joined || n.revision == 0 {
		n.mu.Unlock()
		return nil
	}
	w, u := n.welcomeLocked(), nodelink.Update{Revision: n.revision, Full: true, Put: slices.Collect(maps.Values(n.objects))}
	n.unsaved = map[api.Key]bool{}
	n.mu.Unlock()
	data, err := encodeState(w, u) // without the lock: it takes long in a large cluster
	if err == nil {
		err = n.parts.Checkpoint.Save(data)
	}
	if err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.unsaved = nil
	}
	return err
}

// welcomeLocked returns the cluster's settings and members, in the form in which they are saved.
func (n *Node) welcomeLocked() *wherryv1.Welcome {
	return &wherryv1.Welcome{
		Format: nodelink.Format, NodeUid: n.cluster.NodeUID, Members: n.members, ClusterDomain: n.cluster.Domain,
		ClusterDns: n.cluster.DNS, PodCidr: n.cluster.PodCIDR, ServiceCidr: n.cluster.ServiceCIDR,
	}
}

// encodeState returns a checkpoint, or an entry of its journal if the update is not full.
func encodeState(w *wherryv1.Welcome, u nodelink.Update) ([]byte, error) {
	d := &wherryv1.Delta{Revision: u.Revision, Full: u.Full, Remove: u.Remove}
	for _, o := range u.Put {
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

// decodeState reverses encodeState.
func decodeState(data []byte) (*wherryv1.Welcome, *nodelink.Update, error) {
	head, body, err := split(data)
	if err != nil {
		return nil, nil, err
	}
	var w wherryv1.Welcome
	var d wherryv1.Delta
	if err := errors.Join(proto.Unmarshal(head, &w), proto.Unmarshal(body, &d)); err != nil {
		return nil, nil, fmt.Errorf("read checkpoint: %w", err)
	}
	u, err := nodelink.Decode(&d)
	return &w, u, err
}

// load returns the state in the checkpoint and its journal as one full update, or nil if there is no checkpoint.
func (n *Node) load() (*nodelink.Update, error) {
	first, err := n.parts.Checkpoint.Load()
	if err != nil || first == nil {
		return nil, err
	}
	entries, err := n.parts.Checkpoint.Journal()
	if err != nil {
		return nil, err
	}
	var w *wherryv1.Welcome
	var u *nodelink.Update
	objects := assignment.Objects{}
	for _, data := range append([][]byte{first}, entries...) {
		if w, u, err = decodeState(data); err != nil {
			return nil, err
		}
		for key, obj := range u.Changes() {
			if objects[key] = obj; obj == nil {
				delete(objects, key)
			}
		}
	}
	n.cluster = nodelink.Cluster{NodeUID: w.GetNodeUid(), Domain: w.GetClusterDomain(), DNS: w.GetClusterDns(),
		PodCIDR: w.GetPodCidr(), ServiceCIDR: w.GetServiceCidr()}
	n.joined = true
	if len(w.GetMembers()) > 0 {
		n.members = w.GetMembers()
	}
	n.Net.SetCluster(n.cluster)
	n.Net.SetMembers(n.members)
	n.Link.Know(w.GetMembers(), u.Revision)
	return &nodelink.Update{Revision: u.Revision, Full: true, Put: slices.Collect(maps.Values(objects))}, nil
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
