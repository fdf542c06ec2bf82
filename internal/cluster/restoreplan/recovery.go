package restoreplan

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// Loss is a claim or a directory of a restored state whose data have to come from the repository.
type Loss struct {
	// Copy is the backup that returns. It has no ID if there is none.
	Copy points.Copy
	// Node gets a directory. A claim prefers it if the claim's own node has left the cluster.
	Node string
	// Mount is the mount point of the file system that must have a directory.
	Mount string
	// Absent has the nodes that count as ready only because the restored state says so.
	Absent []string
}

// Recover is Make for the recovery of a cluster. The plan has one step, which replaces no data and stops no pod. So it depends only on
// the state, whose objects are of the backup's moment already.
func Recover(ctx context.Context, state *store.Snapshot, lost Loss) (restorerecord.Plan, error) {
	from := Cluster{State: state, History: points.History{Namespace: lost.Copy.NamespaceUID}}
	p := newPlanner(ctx, from, Request{Namespace: lost.Copy.Namespace})
	step := restorerecord.Step{Claim: lost.Copy.Claim, Copy: lost.Copy}
	if lost.Copy.Directory != "" {
		step.Directory = &restorerecord.Directory{Path: lost.Copy.Directory, Mount: lost.Mount}
		step.Target.Node = lost.Node
		warnOfUnpinned(p, hostdirs.Directory{Node: lost.Node, Path: lost.Copy.Directory})
	} else if err := planLostClaim(ctx, p, &step, lost); err != nil {
		return restorerecord.Plan{}, err
	}
	p.plan.Steps = append(p.plan.Steps, step)
	return p.plan, nil
}

func planLostClaim(ctx context.Context, p *planner, step *restorerecord.Step, lost Loss) error {
	claim, pv, err := p.ops.Local(ctx, step.Claim)
	if err != nil {
		return err
	}
	step.Request = restoreRequest(lost.Copy)
	step.Target = transfers.Target{Claim: claim, Volume: pv, Node: claims.Home(pv)}
	if !wasRemoved(p, step.Target.Node) {
		return nil
	}
	for _, name := range lost.Absent {
		p.future.planned[api.Key{Resource: "nodes", Name: name}] = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	}
	step.Target.Node, err = p.ops.Place(ctx, claim, "", lost.Node, transfers.DemandOf(pv))
	return err
}
