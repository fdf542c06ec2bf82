package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// replicaState describes the replicas of a replicated volume.
func replicaState(r claims.Replication) string {
	second := r.Reports[r.Secondary]
	joined := r.Secret != ""
	syncing := second.Syncing || r.Reports[r.Primary].Syncing
	switch {
	case r.Unverified != 0:
		return "waiting for both nodes after a restore"
	case r.Failed || r.Reports[r.Primary].DiskFailed:
		return "the disk of " + r.Primary + " has failed"
	case r.Reports[r.Primary].Suspended:
		return "suspended"
	case r.Wanted:
		return r.Secondary + " is taking over"
	case r.InSync:
		return "in sync"
	case r.Secondary == "":
		return "no second copy"
	case joined && syncing:
		return fmt.Sprintf("copying to %s: %d%%", r.Secondary, max(second.Percent, r.Reports[r.Primary].Percent))
	default:
		return r.Secondary + " is not in sync"
	}
}

// replicaProblem returns what the nodes of a replicated volume report as their problems, or "".
func replicaProblem(r claims.Replication) string {
	var problems []string
	for _, node := range r.Nodes() {
		if problem := r.Reports[node].Problem; problem != "" {
			problems = append(problems, "node "+node+": "+printable(problem))
		}
	}
	return strings.Join(problems, "; ")
}

// readyNode returns a node if it is ready, and otherwise nil.
func (v *volumes) readyNode(ctx context.Context, name string) (*corev1.Node, error) {
	node, err := v.kube.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err == nil && !placement.NodeReady(node) {
		return nil, nil
	}
	return node, err
}

// checkPrimary returns an error unless a node can be the primary of a replicated volume now.
func (v *volumes) checkPrimary(ctx context.Context, name string) error {
	node, err := v.readyNode(ctx, name)
	if err != nil {
		return err
	}
	if node == nil {
		return fmt.Errorf("node %s is not ready: repeat the command when that node is back", name)
	}
	return holdsReplicas(node)
}

// holdsReplicas returns an error unless a node can hold replicas of volumes.
func holdsReplicas(n *corev1.Node) error {
	if why := claims.ReplicaRefusal(n); why != "" {
		return fmt.Errorf("node %s cannot hold replicated volumes: %s", n.Name, printable(why))
	}
	return nil
}

// checkSecondary returns an error unless a node can take a second replica. If given is empty, any node will do.
func (v *volumes) checkSecondary(ctx context.Context, request secondaries.Request, given string) error {
	used, err := v.usage(ctx)
	if err != nil {
		return err
	}
	list, err := v.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	nodes := pointers(list.Items)
	var why string
	switch i := slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Name == given }); {
	case given == "":
		_, why = request.Choose(nodes, used)
	case i < 0:
		why = fmt.Sprintf("there is no node %s (`wherry get nodes` lists the nodes)", given)
	default:
		why = request.Refusal(nodes[i], used[given])
	}
	if why != "" {
		return errors.New(printable(why))
	}
	return nil
}

// secondaryRequest describes the second replica of a target's volume, which pods use.
func (v *volumes) secondaryRequest(ctx context.Context, t target, pods []corev1.Pod) (secondaries.Request, error) {
	class, err := v.classOf(ctx, t.claim)
	return secondaries.Request{
		Primary:    claims.Home(t.volume),
		Size:       claims.Bytes(t.volume.Spec.Capacity.Storage()),
		Pods:       pointers(pods),
		Topologies: class.AllowedTopologies,
	}, err
}

// siblings returns the other local volumes that pods use beside a claim, each on its present node.
func (v *volumes) siblings(ctx context.Context, claim string, pods []corev1.Pod) ([]target, error) {
	var found []target
	seen := map[string]bool{claim: true}
	for i := range pods {
		for _, use := range claims.OfPod(&pods[i]) {
			if seen[use.Claim] {
				continue
			}
			seen[use.Claim] = true
			other, pv, err := v.local(ctx, use.Claim)
			if other == nil && !apierrors.IsNotFound(err) {
				return nil, err
			}
			if err == nil && !claims.ForPod(other) {
				found = append(found, target{claim: other, volume: pv, node: claims.Home(pv)})
			}
		}
	}
	return found, nil
}

// awaitReplicas waits until the record of a target's volume is as wanted. It shows the state, and prints the nodes' problems.
func (v *volumes) awaitReplicas(ctx context.Context, t target, wanted func(claims.Replication) bool) (claims.Replication, error) {
	var printed string
	for ; ; wake.Sleep(ctx, followInterval) {
		pv, err := v.volume(ctx, t.volume.Name)
		switch {
		case ctx.Err() != nil:
			return claims.Replication{}, context.Cause(ctx)
		case apierrors.IsNotFound(err):
			return claims.Replication{}, errRemoved
		case err != nil:
			v.show(err.Error())
			continue
		}
		r, replicated := claims.ReplicationOf(pv)
		if !replicated {
			return r, errors.New("the volume is no longer replicated")
		}
		if wanted(r) {
			return r, nil
		}
		v.show(v.replicaDetail(ctx, t.claim.Name, r))
		if problem := replicaProblem(r); problem != "" && problem != printed {
			fmt.Fprintf(v.errOut, "%s; trying again\n", problem)
			printed = problem
		}
	}
}

// replicaDetail is replicaState, or the controller's reason for a missing secondary.
func (v *volumes) replicaDetail(ctx context.Context, name string, r claims.Replication) string {
	if r.Secondary != "" {
		return replicaState(r)
	}
	claim, err := v.kube.CoreV1().PersistentVolumeClaims(v.namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil || claims.ReplicatedConditionOf(claim) == nil {
		return replicaState(r)
	}
	return claims.ReplicatedConditionOf(claim).Message
}

// checkReplaceable returns an error if other data must not replace the data of a replicated volume now, because the record may be
// about to name another primary. primaryLost means that the primary has left the cluster.
func (v *volumes) checkReplaceable(ctx context.Context, claim string, r claims.Replication, primaryLost bool) error {
	if r.Unverified != 0 && !primaryLost {
		return fmt.Errorf("claim %[1]s waits for both its nodes after a restore of the cluster: switch them on, or first run "+
			"`wherry -n %[2]s volume promote %[1]s %[3]s --accept-loss`", claim, v.namespace, r.Primary)
	}
	primaryUnusable := primaryLost || r.Failed
	if r.Secondary == "" || !primaryUnusable { // no failover is due
		return nil
	}
	switch lost, err := v.lost(ctx, r.Secondary); {
	case err != nil || lost:
		return err
	case r.InSync:
		return fmt.Errorf("node %[1]s has a copy of claim %[2]s that is in sync: repeat the command when that node has taken over, "+
			"which `wherry -n %[3]s volume promote %[2]s %[1]s` asks for; if that machine is lost too, run "+
			"`wherry cluster nodes remove %[1]s` first", r.Secondary, claim, v.namespace)
	case r.Reports[r.Secondary].Complete:
		fmt.Fprintf(v.errOut, "Warning: node %s has a copy of claim %s that may be newer than these data, and gives that copy up\n",
			r.Secondary, claim)
	}
	return nil
}

// releaseName ends the deletion of a replicated volume that only waits for a node to discard a second replica, so that an undelete can
// use the volume's name. That node then retains its replica.
func (v *volumes) releaseName(ctx context.Context, name string) error {
	pv, err := v.volume(ctx, name)
	if err == nil && awaitsOnlyReplicas(pv) {
		claims.SetCopies(pv, nil)
		_, err = v.kube.CoreV1().PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{})
	}
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// awaitsOnlyReplicas reports whether a replicated volume is deleted, and its primary has released the data.
func awaitsOnlyReplicas(pv *corev1.PersistentVolume) bool {
	return claims.Replicated(pv) && claims.Abandoned(pv) && !slices.Contains(pv.Finalizers, claims.DataFinalizer)
}
