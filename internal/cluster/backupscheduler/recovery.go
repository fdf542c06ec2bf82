package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// recover takes the next steps after the cluster was restored from its repository. A volume is restored when its node is back
// without its data, or on another node when its node has left the cluster.
func (v view) recover(ctx context.Context) error {
	nodes, err := store.List[*corev1.Node](v.snap, "nodes", "")
	if err != nil {
		return err
	}
	next := backupcatalog.Recovery{Nodes: v.Recovery.Nodes, At: v.Recovery.At}
	var usable, lost []*corev1.Node
	newcomers := 0
	for _, n := range nodes {
		switch _, connected := v.LastHeartbeat(n.Name); {
		case !connected && slices.Contains(v.Recovery.Awaited, n.Name):
			if next.Awaited = append(next.Awaited, n.Name); !placement.NodeReady(n) {
				lost = append(lost, n)
			}
		case placement.NodeReady(n):
			if usable = append(usable, n); !slices.Contains(next.Nodes, n.Name) {
				newcomers++
			}
		}
	}
	if len(lost) == len(next.Awaited) && newcomers >= len(lost) { // each missing node has a successor under another name
		for _, n := range lost {
			v.Event(n, corev1.EventTypeWarning, "NodeReplaced",
				"the node has not returned to the restored cluster, and a new node has joined")
			err = errors.Join(err, apierr.IgnoreNotFound(v.Writer.Delete(ctx, api.Key{Resource: "nodes", Name: n.Name},
				metav1.DeleteOptions{})))
		}
	}
	p := v.newPlacer(usable)
	for _, e := range v.Entries {
		if e.Volume == nil || !slices.Contains(v.Recovery.Volumes, e.Volume.Name) {
			continue
		}
		failed := v.recoverVolume(ctx, e, p)
		if failed != nil {
			next.Volumes = append(next.Volumes, e.Volume.Name)
		}
		if failed != nil && !errors.Is(failed, errWaiting) {
			v.Event(e.Claim, corev1.EventTypeWarning, "RestoreFailed", failed.Error())
			err = errors.Join(err, failed)
		}
	}
	if left := len(next.Awaited) + len(next.Volumes); left == 0 {
		return record.Delete(ctx, v.Store, backupcatalog.RecoveryKey)
	} else if left < len(v.Recovery.Awaited)+len(v.Recovery.Volumes) {
		err = errors.Join(err, record.Update(ctx, v.Store, backupcatalog.RecoveryKey, next, func(r *backupcatalog.Recovery) { *r = next }))
	}
	return cmp.Or(err, errWaiting)
}

// recoverVolume requests the restore of a volume if its data are lost.
func (v view) recoverVolume(ctx context.Context, e *backupcatalog.Entry, p *placer) error {
	node := e.Node
	switch _, exists := v.snap.Get(api.Key{Resource: "nodes", Name: node}); {
	case !exists:
		if node = p.place(e); node == "" {
			return fmt.Errorf("node %s is gone, and no other node has %s free: join another node", e.Node, e.Volume.Spec.Capacity.Storage())
		}
	case !slices.ContainsFunc(p.nodes, func(n *corev1.Node) bool { return n.Name == node }):
		return errWaiting
	case e.Volume.Annotations[claims.RestoreFrom] != "":
		return nil
	default:
		if has, err := v.hasData(ctx, e); has || err != nil {
			return err
		}
	}
	source, g, err := v.choose(ctx, v.Recovery.At, "", func(o *backupcatalog.Entry) bool { return o.VolumeUID == e.VolumeUID })
	if errors.Is(err, apierr.ErrNotFound) {
		v.Event(e.Claim, corev1.EventTypeWarning, "RestoreFailed", "the volume has no backup: delete the claim and its pods to begin "+
			"with an empty volume, or use `wherry backup restore` or `wherry volume import`")
		return nil
	} else if err != nil {
		return err
	}
	_, err = v.Writer.Update(ctx, claims.Restoring(e.Volume, node, source.Name, g.ID))
	return err
}

func (v view) hasData(ctx context.Context, e *backupcatalog.Entry) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return v.Transport.HasData(ctx, e.Node, claims.Handle(e.Volume))
}

// placer selects nodes for the volumes of lost nodes.
type placer struct {
	nodes []*corev1.Node
	used  map[string]int64
	// successors maps lost nodes to the nodes that get their volumes, which pods may need together.
	successors map[string]string
}

func (v view) newPlacer(nodes []*corev1.Node) *placer {
	p := &placer{nodes, map[string]int64{}, map[string]string{}}
	for _, e := range v.Entries {
		if e.Volume == nil {
			continue
		}
		p.used[e.Node] += e.Volume.Spec.Capacity.Storage().Value()
		if stored, _, err := record.Read[backupcatalog.Series](v.snap, v.Key(e.Name)); err == nil && stored.Node != e.Node {
			p.successors[stored.Node] = e.Node // placed by an earlier step
		}
	}
	return p
}

// place returns a node with room for a volume, or "".
func (p *placer) place(e *backupcatalog.Entry) (best string) {
	size := e.Volume.Spec.Capacity.Storage().Value()
	most := size
	for _, n := range p.nodes {
		room, _ := claims.LocalRoom(n, p.used[n.Name])
		if room >= size && n.Name == p.successors[e.Node] {
			room = math.MaxInt64
		}
		if room >= most && !n.Spec.Unschedulable {
			best, most = n.Name, room
		}
	}
	p.used[best] += size
	p.successors[e.Node] = cmp.Or(p.successors[e.Node], best)
	return best
}
