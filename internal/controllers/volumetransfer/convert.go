package volumetransfer

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// stepReplicating gives a volume its record. A volume that is about to get data has no pods yet.
func stepReplicating(o observation) plan {
	if o.replicated() {
		return plan{action: advance}
	}
	if p, used := awaitPods(o); used && o.transfer.Kind == claims.Replicate {
		return p
	}
	r := claims.NewReplication(claims.Home(o.volume), o.transfer.Secondary, o.revision)
	return plan{action: write, next: claims.Advance(claims.WithReplication(o.volume, r))}
}

// stepStarting waits for the primary's device. A pod that has started on the plain image in the meantime prevents that.
func stepStarting(o observation) plan {
	r := o.replication
	if !o.replicated() {
		return givingUp("the volume is no longer replicated")
	}
	if r.Reports[r.Primary].Promoted || !metav1.HasAnnotation(o.volume.ObjectMeta, claims.HasData) {
		return plan{action: advance}
	}
	switch p, used := awaitPods(o); {
	case !used:
		return awaitNode(o, r.Primary)
	case p.action == giveUp: // the record exists, so the conversion can only go on
		return stalling("%s", p.reason)
	default:
		return p
	}
}

// stepUnreplicating takes the steps Dropping and Unreplicating. The record goes last, because a node never opens an image with
// metadata as a plain image.
func stepUnreplicating(o observation) plan {
	r := o.replication
	if !o.replicated() {
		return plan{action: advance}
	}
	if p, used := awaitPods(o); used {
		return p
	}
	switch problem := primaryProblem(o); {
	case problem != "": // the secondary may have to take over
		return stalling("%s", problem)
	case r.Secondary != "":
		return changing(o, replicas.Change{Kind: replicas.Drop})
	case o.transfer.State == claims.Dropping:
		return plan{action: advance}
	case r.Reports[r.Primary].Plain == o.transfer.ID:
		return plan{action: write, next: claims.Advance(claims.WithoutReplication(o.volume))}
	default:
		return awaitNode(o, r.Primary)
	}
}

// primaryProblem says why the primary's replica cannot be relied on at present, or returns "".
func primaryProblem(o observation) string {
	r := o.replication
	switch {
	case r.Unverified != 0:
		return "the control plane was restored, and waits for both nodes of the volume: `wherry status` says more"
	case r.Failed || r.Reports[r.Primary].DiskFailed:
		return fmt.Sprintf("the disk of node %s has failed: `wherry status` says more", r.Primary)
	case !o.ready(r.Primary):
		return fmt.Sprintf("node %s, which has the data, is not ready", r.Primary)
	default:
		return ""
	}
}

// awaitNode waits for the next report of a node, and passes the node's problem on.
func awaitNode(o observation, node string) plan {
	if !o.ready(node) {
		return stalling("node %s is not ready", node)
	}
	if problem := o.replication.Reports[node].Problem; problem != "" {
		return stalling("node %s: %s", node, problem)
	}
	return plan{action: wait}
}

// changing returns the plan that applies a change to the record.
func changing(o observation, c replicas.Change) plan {
	r := o.replication
	c.Epoch = r.Epoch
	record, err := r.Apply(c, r.SecondaryReady(o.nodes[r.Secondary]))
	if err != nil {
		return stalling("%v", err)
	}
	r.Record = record
	return plan{action: write, next: claims.WithReplication(o.volume, r)}
}
