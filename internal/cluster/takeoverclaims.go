package cluster

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TakeoverClaims is what a takeover does about replicated claims.
type TakeoverClaims struct {
	// Outcomes has a sentence for each claim.
	Outcomes []string
	// Changes replace the changes of Alone for the claims that continue.
	Changes []store.Change
}

// PlanTakeoverClaims lets the claims continue whose primary is among the nodes here, and whose secondary is among the lost nodes.
// revived is the result of RevivedRevision.
func PlanTakeoverClaims(snap *store.Snapshot, here, lost []LocalNode, revived uint64) (TakeoverClaims, error) {
	var plan TakeoverClaims
	volumes, err := store.List[*corev1.PersistentVolume](snap, "persistentvolumes", "")
	if err != nil {
		return plan, err
	}
	for _, v := range volumes {
		r, replicated := claims.ReplicationOf(v)
		ref := v.Spec.ClaimRef
		if !replicated || ref == nil || v.Status.Phase == corev1.VolumeReleased {
			continue
		}
		outcome := outcomeWithout(lost, r, ref)
		if hasNode(here, r.Primary) && hasNode(lost, r.Secondary) && r.PrimaryHasAllWrites() {
			outcome = fmt.Sprintf("continues here; any writes that node %s has accepted alone since the last contact are lost", r.Secondary)
			r.Record = r.TakenOver(revived)
			rewound, _ := claims.Rewound(v) // a replicated volume gets no hold
			change, err := putVolume(snap, claims.WithReplication(rewound, r))
			if err != nil {
				return plan, err
			}
			plan.Changes = append(plan.Changes, change)
		}
		plan.Outcomes = append(plan.Outcomes, fmt.Sprintf("replicated claim %s/%s %s", ref.Namespace, ref.Name, outcome))
	}
	slices.Sort(plan.Outcomes)
	return plan, nil
}

// outcomeWithout says what becomes of a claim whose record waits for its nodes.
func outcomeWithout(lost []LocalNode, r claims.Replication, claim *corev1.ObjectReference) string {
	remaining := slices.DeleteFunc(r.Nodes(), func(node string) bool { return hasNode(lost, node) })
	if len(remaining) == len(r.Nodes()) {
		return "continues when its nodes have answered"
	}
	remaining = slices.DeleteFunc(remaining, func(node string) bool { return !r.HasCompleteCopy(node) })
	if len(remaining) == 0 {
		return fmt.Sprintf("waits for the voter's machine, which has its only complete copy; if that is lost, run afterwards: "+
			"wherry -n %s restore pvc/%s --to last-backup", claim.Namespace, claim.Name)
	}
	return fmt.Sprintf("waits for the voter's machine; to give up the writes that only that machine has, run afterwards: "+
		"wherry -n %s volume promote %s %s --accept-loss", claim.Namespace, claim.Name, remaining[0])
}

func hasNode(nodes []LocalNode, name string) bool {
	return slices.ContainsFunc(nodes, func(n LocalNode) bool { return n.Name == name })
}
