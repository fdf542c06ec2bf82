package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// maxWants limits how often a transfer asks a secondary to take over. The pods are stopped meanwhile.
const maxWants = 3

const noTakeOver = "node %s does not take over: `wherry status` or its log says why"

// stepHandover takes the steps Syncing and Promoting.
func stepHandover(o observation) plan {
	t := o.transfer
	r := o.replication
	switch {
	case !o.replicated():
		return givingUp("the volume is no longer replicated")
	case r.Primary != t.To:
		return steer(o)
	case r.Wanted && r.SecondaryReady(o.nodes[r.Secondary]): // a cancelled handover is about to take effect
		return plan{action: wait}
	case t.State == claims.Syncing || !t.Evict:
		return plan{action: advance}
	}
	// The successors of the evicted pods were scheduled to the former primary.
	misplaced := slices.DeleteFunc(slices.Clone(o.pods), func(pod *corev1.Pod) bool {
		return pod.Spec.NodeName == t.To || pod.DeletionTimestamp != nil || metav1.GetControllerOf(pod) == nil
	})
	return plan{action: evictAll, pods: misplaced, retryWithin: evictionRetry}
}

// steer returns the next step that makes the node To the primary without loss. It gives up if that node goes away, so that the
// pods can run again. The primary may change at any time, so each step follows from the present record.
func steer(o observation) plan {
	to := o.transfer.To
	r := o.replication
	problem := primaryProblem(o)
	switch {
	case o.nodes[to] == nil:
		return givingUp("node %s has left the cluster", to)
	case !o.ready(to):
		return givingUp("node %s is not ready: repeat the request when that node is back", to)
	case r.Reports[to].DiskFailed:
		return givingUp("the disk of node %s has failed", to)
	case r.Secondary == to && r.InSync && r.Unverified == 0:
		return stepTakeOver(o)
	case problem != "":
		return stalling("%s", problem)
	case r.Secondary == to:
		return awaitNode(o, to)
	case !r.Reports[r.Primary].Promoted: // the present secondary may have to take over
		return awaitNode(o, r.Primary)
	default:
		return changing(o, replicas.Change{Kind: replicas.Replace, Target: to}).as(replace)
	}
}

// stepTakeOver returns the next step of a handover to a secondary that is in sync.
func stepTakeOver(o observation) plan {
	switch {
	case o.transfer.State == claims.Syncing && !o.siblingSyncs:
		return plan{action: advance}
	case o.transfer.State != claims.Syncing && o.replication.Wanted && o.replication.Declined == o.replication.Epoch:
		return givingUp(noTakeOver, o.transfer.To)
	case o.transfer.State == claims.Syncing, o.replication.Wanted:
		return plan{action: wait}
	}
	if p, used := awaitPods(o); used && o.ready(o.replication.Primary) { // pods on a lost node never end
		return p
	}
	return changing(o, replicas.Change{Kind: replicas.Want}).as(want)
}

// siblingSyncs reports whether another volume of the pods is still being copied for its handover. The pods could not start again
// before the end of that copy.
func siblingSyncs(s *store.Snapshot, pods []*corev1.Pod) bool {
	for _, pod := range pods {
		for _, use := range claims.OfPod(pod) {
			key := api.Key{Resource: claimsResource, Namespace: pod.Namespace, Name: use.Claim}
			claim, ok := s.Lookup(key).(*corev1.PersistentVolumeClaim)
			if !ok {
				continue
			}
			v, err := claims.VolumeOf(claim, func(name string) (*volume, error) { return getVolume(s, name) })
			if err != nil {
				continue
			}
			r, _ := claims.ReplicationOf(v)
			t := claims.TransferOf(v)
			targetInSync := r.Secondary == t.To && r.InSync
			if t.State == claims.Syncing && !targetInSync {
				return true
			}
		}
	}
	return false
}

// as returns the plan with another action in place of write.
func (p plan) as(a action) plan {
	if p.action == write {
		p.action = a
	}
	return p
}

// replace writes next, in which the node To is the secondary, if that node can hold a replica.
func (c *controller) replace(ctx context.Context, s *store.Snapshot, o observation, next *volume) error {
	volumes, err := store.List[*volume](s, volumesResource, "")
	if err != nil {
		return err
	}
	request := secondaries.Request{Size: claims.Bytes(o.volume.Spec.Capacity.Storage()), Pods: o.pods}
	if class, ok := s.Lookup(api.Key{Resource: classesResource, Name: o.volume.Spec.StorageClassName}).(*storagev1.StorageClass); ok {
		request.Topologies = class.AllowedTopologies
	}
	node := o.nodes[o.transfer.To]
	if why := request.Refusal(node, claims.LocalUsage(slices.Values(volumes))[node.Name]); why != "" {
		return finalError{errors.New(why)}
	}
	_, err = c.write.Update(ctx, next)
	return waitOnConflict(err)
}

// want writes next, in which the secondary is wanted. A primary that works must have unmounted the volume first, or the writes in
// its page cache would be lost.
func (c *controller) want(ctx context.Context, o observation, next *volume) error {
	v := o.volume
	r := o.replication
	noted := c.notes.get(v.Name, o.transfer.ID)
	if noted.wants >= maxWants {
		return finalError{fmt.Errorf(noTakeOver, r.Secondary)}
	}
	if report := r.Reports[r.Primary]; primaryProblem(o) == "" && report.Promoted && !report.Suspended {
		found, err := c.look(ctx, r.Primary, v.Name, callTimeout)
		if err != nil {
			return err
		}
		if found == volumedata.Busy {
			return errWaiting
		}
	}
	if _, err := c.write.Update(ctx, next); err != nil {
		return waitOnConflict(err)
	}
	noted.wants++
	c.notes.put(v.Name, noted)
	return errWaiting
}

// waitOnConflict returns errWaiting unless a write has failed for another reason than a later version of the volume.
func waitOnConflict(err error) error {
	if apierr.IgnoreNotFound(err) == nil || errors.Is(err, apierr.ErrConflict) {
		return errWaiting
	}
	return err
}
