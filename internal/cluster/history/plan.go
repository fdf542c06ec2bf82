package history

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// plan gathers what a plan depends on. Unlike a list, it waits for slow nodes, and never uses their earlier answers.
func (s *Server) plan(ctx context.Context, user api.User, request restoreplan.Request) (restorerecord.Plan, error) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	snap, late, err := s.awaitTrash(ctx, request.Namespace)
	if err != nil {
		return restorerecord.Plan{}, err
	}
	c, err := newCatalog(snap, request.Namespace)
	if err != nil {
		return restorerecord.Plan{}, err
	}
	known, err := s.inventory.refresh(ctx, s.Nodes, &c, true)
	if err != nil {
		return restorerecord.Plan{}, err
	}
	silent := c.addAnswers(known)
	history, err := c.history(request.Subject)
	if err != nil {
		return restorerecord.Plan{}, err
	}
	history.Silent = slices.Compact(slices.Sorted(slices.Values(append(late, silent...))))
	from := restoreplan.Cluster{State: snap, History: history, API: s.As(user), Nodes: s.disks(request.Namespace, silent)}
	if c.backups != nil {
		from.Repository = s.Repository
	}
	return restoreplan.Make(ctx, from, request)
}

// addAnswers adds the copies of the nodes that have just answered, and returns the other nodes.
func (c *catalog) addAnswers(known map[string]holdings) []string {
	var silent []string
	for _, name := range c.nodes() {
		if known[name].err != nil {
			silent = append(silent, name)
		} else {
			c.add(known[name].copies)
		}
	}
	return silent
}

// disks reaches the nodes, except for some that have just failed to answer.
func (s *Server) disks(namespace string, silent []string) volumedata.Disks {
	return func(node string) (volumedata.Client, error) {
		if slices.Contains(silent, node) && !s.Nodes.Responsive(node) {
			return volumedata.Client{}, apierr.Unavailable("node %s does not answer", node)
		}
		return volumedata.Client{Name: node, Node: s.Nodes.ClientFor(node, namespace)}, nil
	}
}

// awaitTrash returns a state in which the volumes of the namespace's deleted claims are in the trash or retained, and the nodes for
// which it has waited in vain.
func (s *Server) awaitTrash(ctx context.Context, namespace string) (*store.Snapshot, []string, error) {
	for deadline := time.Now().Add(trashTimeout); ; {
		snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return nil, nil, err
		}
		late, err := leaving(snap, namespace)
		if err != nil || len(late) == 0 || time.Now().After(deadline) {
			return snap, late, err
		}
		if !wake.Sleep(ctx, transfers.FollowInterval) {
			return nil, nil, ctx.Err()
		}
	}
}

// leaving returns the nodes of the namespace's volumes that have lost their claims, and are not released yet.
func leaving(snap *store.Snapshot, namespace string) (nodes []string, err error) {
	all, err := store.List[*corev1.PersistentVolume](snap, "persistentvolumes", "")
	for _, pv := range all {
		ref := pv.Spec.ClaimRef
		boundInNamespace := ref != nil && ref.Namespace == namespace && ref.UID != ""
		switch {
		case !boundInNamespace, claims.LocalNode(pv) == "", transfers.IsReleased(pv), claimOf(snap, pv) != nil:
		case transfers.AwaitsOnlyReplicas(pv):
			nodes = append(nodes, slices.DeleteFunc(claims.Holders(pv), func(node string) bool { return node == claims.Home(pv) })...)
		default:
			nodes = append(nodes, claims.Home(pv))
		}
	}
	return nodes, err
}
