package volumetransfer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// observation is what the cluster's state says about a volume.
type observation struct {
	volume   *corev1.PersistentVolume
	transfer claims.Transfer
	// claim has the name in the volume's claimRef, but need not be bound to the volume. It may be nil.
	claim *corev1.PersistentVolumeClaim
	// pods are the unfinished pods on nodes that use the volume. If the transfer replaces a claim, they are
	// all such pods that name the claim.
	pods []*corev1.Pod
	// homeLost means that the node with the data has left the cluster.
	homeLost bool

	// replication is zero for a volume that is not replicated.
	replication claims.Replication
	// nodes has the primary, the secondary and the transfer's node To, as far as they exist.
	nodes map[string]*corev1.Node
	// siblingSyncs is set only in the state Syncing.
	siblingSyncs bool
	// revision is the store's revision.
	revision uint64
}

func (o observation) replicated() bool { return o.replication.Primary != "" }

// ready reports whether a node of o.nodes is ready.
func (o observation) ready(node string) bool {
	return o.nodes[node] != nil && placement.NodeReady(o.nodes[node])
}

func gather(s *store.Snapshot, v *corev1.PersistentVolume) observation {
	o := observation{
		volume:   v,
		transfer: claims.TransferOf(v),
		homeLost: !reconcile.NodeExists(s, claims.Home(v)),
		nodes:    map[string]*corev1.Node{},
		revision: s.Revision(),
	}
	o.replication, _ = claims.ReplicationOf(v)
	for _, name := range append(o.replication.Nodes(), o.transfer.To) {
		o.nodes[name], _ = s.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	}
	ref := v.Spec.ClaimRef
	if ref == nil {
		return o
	}
	key := api.Key{Resource: claimsResource, Namespace: ref.Namespace, Name: ref.Name}
	o.claim, _ = s.Lookup(key).(*corev1.PersistentVolumeClaim)
	if o.claim != nil && o.claim.UID != ref.UID && o.transfer.Replaces == "" { // the pods use another volume
		return o
	}
	for r := range s.Scan("pods", ref.Namespace, api.Key{}) {
		pod, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			continue
		}
		mayRun := pod.Spec.NodeName != "" && !podstate.Done(pod)
		if mayRun && claims.Uses(pod, v) {
			o.pods = append(o.pods, pod)
		}
	}
	o.siblingSyncs = o.transfer.State == claims.Syncing && siblingSyncs(s, o.pods)
	return o
}

// action is what the controller does next.
type action string

const (
	rest        action = "rest"    // nothing, until the volume changes
	wait        action = "wait"    // nothing, for pollInterval
	advance     action = "advance" // only record that the step is complete
	giveUp      action = "give up"
	createClaim action = "create the claim"
	deleteClaim action = "delete the claim that has taken the name"
	recordUsers action = "record the pods of the deleted claim"
	evictAll    action = "evict the pods"
	evictLate   action = "evict the pods that have come late"
	move        action = "copy the data from the former node"
	clone       action = "copy the data from the source"
	revert      action = "replace the data by a snapshot"
	undelete    action = "take the data out of the trash"
	awaitUpload action = "watch the upload"
	remove      action = "delete the volume"
	clean       action = "discard obsolete copies"
	stall       action = "record why the step waits"
	write       action = "write the volume"
	replace     action = "make the next primary the secondary"
	want        action = "ask the secondary to take over"
)

// plan is an action with its arguments.
type plan struct {
	action action
	// reason says why the transfer is given up, or stalls.
	reason string
	// next is the volume to write. The write fails if the volume has changed meanwhile.
	next *volume
	// pods are to be evicted.
	pods []*corev1.Pod
	// retryWithin, if not 0, limits the back-off after a failure.
	retryWithin time.Duration
}

// evictionRetry is how soon an eviction that was refused is tried again.
const evictionRetry = 5 * time.Second

func givingUp(format string, args ...any) plan {
	return plan{action: giveUp, reason: fmt.Sprintf(format, args...)}
}

func stalling(format string, args ...any) plan {
	return plan{action: stall, reason: fmt.Sprintf(format, args...), retryWithin: evictionRetry}
}

// needsHome reports whether a transfer cannot continue without the node that has the data.
func needsHome(o observation) bool {
	switch o.transfer.State {
	case claims.Receiving, claims.Undeleting:
		return true
	case claims.Reverting, claims.Replicating, claims.Starting, claims.Dropping, claims.Unreplicating, claims.Syncing, claims.Promoting:
		return !o.replication.InSync // otherwise the secondary takes over
	default:
		return false
	}
}

// step returns the next action for a volume.
func step(o observation) plan {
	v := o.volume
	t := o.transfer
	switch {
	case t.State == claims.Removing && v.DeletionTimestamp == nil:
		return plan{action: remove}
	case t.State == claims.Removing, !t.Active():
		return stepCleaning(o)
	case isDeleted(v, t):
		return givingUp("the volume was deleted")
	case o.homeLost && needsHome(o):
		return givingUp("node %s has left the cluster", claims.Home(v))
	case t.State == claims.Restoring && claimDeleted(o): // the backup scheduler sees only volumes with claims
		return givingUp("the claim was deleted")
	}
	switch t.State {
	case claims.Claiming:
		return stepClaiming(o)
	case claims.Replacing:
		return stepReplacing(o)
	case claims.Evicting:
		return stepEvicting(o)
	case claims.Moving:
		return stepMoving(o)
	case claims.Copying:
		return plan{action: clone}
	case claims.Receiving:
		return plan{action: awaitUpload}
	case claims.Reverting:
		return stepReverting(o)
	case claims.Undeleting:
		return plan{action: undelete}
	case claims.Replicating:
		return stepReplicating(o)
	case claims.Starting:
		return stepStarting(o)
	case claims.Dropping, claims.Unreplicating:
		return stepUnreplicating(o)
	case claims.Syncing, claims.Promoting:
		return stepHandover(o)
	default: // Restoring is the step of the backup scheduler
		return plan{action: rest}
	}
}

func stepClaiming(o observation) plan {
	switch {
	case o.volume.Spec.ClaimRef == nil || o.transfer.Claim == nil:
		return givingUp("the request describes no claim")
	case isBound(o.volume):
		return plan{action: advance}
	case o.claim == nil:
		return plan{action: createClaim}
	case o.claim.DeletionTimestamp != nil:
		return givingUp("claim %s exists, and is being deleted", o.claim.Name)
	case o.claim.Spec.VolumeName == o.volume.Name:
		return plan{action: wait}
	case o.claim.Spec.VolumeName == "" && claims.Mismatch(o.volume, o.claim) == "":
		// Someone else has created the claim, which gets the volume that is reserved for it.
		return plan{action: wait}
	case o.transfer.Kind == claims.Restore, o.transfer.Kind == claims.Clone: // the volume has no data yet
		return givingUp("claim %s exists, and cannot get this volume", o.claim.Name)
	default:
		why := cmp.Or(claims.Mismatch(o.volume, o.claim), "it has another volume")
		return givingUp("claim %[1]s exists, and cannot get this volume (%[2]s): the data are retained, and "+
			"`wherry restore pvc/NAME --to %[3]s@%[4]s` gives them to a claim", o.claim.Name, why, o.volume.Name, claims.Home(o.volume))
	}
}

// stepReplacing frees the claim's name. The volume is reserved for that name, so the next claim gets the
// volume, whoever creates it.
func stepReplacing(o observation) plan {
	if isBound(o.volume) || o.claim == nil || o.claim.UID != o.transfer.Replaces {
		return plan{action: recordUsers}
	}
	mayGetVolume := o.claim.Spec.VolumeName == "" || o.claim.Spec.VolumeName == o.volume.Name
	if mayGetVolume && !claims.Bound(o.claim) { // its deletion would release the volume
		return stepClaiming(o)
	}
	for _, pod := range o.pods {
		if o.claim.DeletionTimestamp == nil && pod.DeletionTimestamp == nil && metav1.GetControllerOf(pod) == nil {
			return givingUp(uncontrolledPod, pod.Name)
		}
	}
	return plan{action: deleteClaim}
}

const uncontrolledPod = "pod %s uses the claim, and has no controller that would start it again"

// stepEvicting evicts each pod once. Its successor waits for the data or gets them, so it may stay.
func stepEvicting(o observation) plan {
	if o.transfer.Kind == claims.Undelete {
		return plan{action: evictAll, pods: stranded(o), retryWithin: evictionRetry}
	}
	var pods []*corev1.Pod
	for _, pod := range o.pods {
		switch {
		case pod.DeletionTimestamp != nil:
		case o.transfer.Kind == claims.Move && pod.Spec.NodeName == claims.LocalNode(o.volume):
		case o.transfer.Kind == claims.Handover && pod.Spec.NodeName == o.transfer.To:
		case metav1.GetControllerOf(pod) != nil:
			pods = append(pods, pod)
		case o.transfer.Overwrites():
			return givingUp(uncontrolledPod, pod.Name)
		}
	}
	return plan{action: evictAll, pods: pods, retryWithin: evictionRetry}
}

// stepMoving waits for the pods on the former node. That node refuses pods that were bound after the move
// began, but pods that were bound earlier may not have started yet, so it cannot tell by itself that the
// volume is unused.
func stepMoving(o observation) plan {
	var late []*corev1.Pod
	inUse := false
	for _, pod := range o.pods {
		if pod.Spec.NodeName != o.transfer.From {
			continue
		}
		inUse = true
		if o.transfer.Evict && pod.DeletionTimestamp == nil && metav1.GetControllerOf(pod) != nil {
			late = append(late, pod)
		}
	}
	switch {
	case len(late) > 0:
		return plan{action: evictLate, pods: late, retryWithin: evictionRetry}
	case inUse:
		return plan{action: wait}
	default:
		return plan{action: move}
	}
}

// awaitPods returns the plan for a step that needs the volume unused, and reports whether pods still use the volume. A pod that
// has not started waits for the transfer. A running pod is evicted if the request allows that. Otherwise the transfer is given
// up, or it would take effect whenever that pod stops next.
func awaitPods(o observation) (plan, bool) {
	var late []*corev1.Pod
	stopping := false
	for _, pod := range o.pods {
		switch {
		case o.replicated() && pod.Spec.NodeName != o.replication.Primary: // a former primary cannot write
		case pod.DeletionTimestamp != nil:
			stopping = true
		case !hasStarted(pod):
		case o.transfer.Evict && metav1.GetControllerOf(pod) != nil:
			late = append(late, pod)
		default:
			return givingUp("pod %s uses the claim: stop the claim's pods, and repeat the request", pod.Name), true
		}
	}
	if len(late) > 0 {
		return plan{action: evictLate, pods: late, retryWithin: evictionRetry}, true
	}
	return plan{action: wait}, stopping
}

func hasStarted(pod *corev1.Pod) bool {
	started := func(c corev1.ContainerStatus) bool {
		return c.State.Running != nil || c.State.Terminated != nil || c.LastTerminationState.Terminated != nil
	}
	return pod.Status.Phase == corev1.PodRunning || slices.ContainsFunc(pod.Status.InitContainerStatuses, started)
}

func isBound(v *corev1.PersistentVolume) bool {
	return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != ""
}

// claimDeleted reports whether the claim to which the volume was bound is gone.
func claimDeleted(o observation) bool {
	return isBound(o.volume) && ownClaim(o) == nil
}

// ownClaim returns the claim to which the volume is bound, or nil.
func ownClaim(o observation) *corev1.PersistentVolumeClaim {
	return claims.ClaimOf(o.volume, func(_, _ string) *corev1.PersistentVolumeClaim { return o.claim })
}

// isDeleted reports whether the deletion of a volume ends its transfer. A deleted volume stays usable while
// it is bound, but it does not move.
func isDeleted(v *corev1.PersistentVolume, t claims.Transfer) bool {
	if v.DeletionTimestamp == nil {
		return false
	}
	return t.Kind == claims.Move || v.Status.Phase != corev1.VolumeBound
}
