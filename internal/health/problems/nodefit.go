package problems

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// nodeFit compares what a pod and its volumes demand with the nodes.
type nodeFit struct {
	search *search
	pod    *corev1.Pod
}

// nodeRules returns the rules by which the pod and its volumes restrict its nodes.
func (x nodeFit) nodeRules() []placement.Rules {
	return append(x.volumeRules(), placement.RulesOf(&x.pod.Spec))
}

// volumes returns the volumes of the pod's bound claims.
func (x nodeFit) volumes() []*corev1.PersistentVolume {
	var bound []*corev1.PersistentVolume
	for _, use := range claims.OfPod(x.pod) {
		claim := get[*corev1.PersistentVolumeClaim](x.search, claimKey(x.pod.Namespace, use.Claim))
		if claim == nil {
			continue
		}
		if v := boundVolume(x.search, claim); v != nil {
			bound = append(bound, v)
		}
	}
	return bound
}

// volumeRules returns the rules by which the pod's volumes restrict its nodes.
func (x nodeFit) volumeRules() []placement.Rules {
	var rules []placement.Rules
	for _, v := range x.volumes() {
		rules = append(rules, placement.RulesOfVolume(v))
	}
	return rules
}

// explainSplitClaims names a move that unites the pod and its claims. They part when data return from the trash of a former node.
func (x nodeFit) explainSplitClaims(f *Finding) {
	nodeOf := func(v *corev1.PersistentVolume) *corev1.Node {
		return get[*corev1.Node](x.search, nodeKey(claims.Home(v)))
	}
	movable := slices.DeleteFunc(x.volumes(), func(v *corev1.PersistentVolume) bool {
		return nodeOf(v) == nil || claims.Replicated(v) || claims.TransferOf(v).Active()
	})
	rules := placement.RulesOf(&x.pod.Spec)
	isAllowed := func(v *corev1.PersistentVolume) bool { return rules.Allow(nodeOf(v)) && x.mayHold(nodeOf(v), movable) }
	if !slices.ContainsFunc(movable, isAllowed) {
		x.explainPinnedPod(f, movable)
		return
	}
	i := slices.IndexFunc(movable, func(v *corev1.PersistentVolume) bool { return isAllowed(v) && x.canTake(nodeOf(v), movable) })
	advice := "Bring the claims together"
	if i < 0 {
		i = slices.IndexFunc(movable, isAllowed)
		advice = "None of these nodes can take all claims now. Make the node schedulable and free space there, then bring them together"
	}
	node := claims.Home(movable[i])
	for _, v := range movable {
		if claims.Home(v) == node {
			continue
		}
		claim := v.Spec.ClaimRef.Name
		f.refine(fmt.Sprintf("its claim %s is on node %s, but its claim %s is on node %s",
			movable[i].Spec.ClaimRef.Name, node, claim, claims.Home(v)), nodeKey(node))
		f.suggest(advice, remedy.Wherry(x.pod.Namespace, "volume move %s %s --evict", remedy.Name(claim), remedy.Machine(node)))
		return
	}
}

// explainPinnedPod names a move to the node that the pod selects by name, as the pods of a Compose project do. Other labels do not
// count, because a node could set them to attract the data.
func (x nodeFit) explainPinnedPod(f *Finding, movable []*corev1.PersistentVolume) {
	n := get[*corev1.Node](x.search, nodeKey(x.pod.Spec.NodeSelector[corev1.LabelHostname]))
	rules := placement.RulesOf(&x.pod.Spec)
	if n == nil || len(movable) == 0 || !rules.Allow(n) || !x.mayHold(n, movable) {
		return
	}
	claim := movable[0].Spec.ClaimRef.Name
	advice := "Move the claim"
	if !x.canTake(n, movable) {
		advice = "The node cannot take the claim now. Make the node schedulable and free space there, then move the claim"
	}
	f.refine(fmt.Sprintf("it must run on node %s, but its claim %s is on node %s", n.Name, claim, claims.Home(movable[0])), nodeKey(n.Name))
	f.suggest(advice, remedy.Wherry(x.pod.Namespace, "volume move %s %s --evict", remedy.Name(claim), remedy.Machine(n.Name)))
}

// mayHold reports whether the administrator trusts a node with the data of the volumes that are on other nodes.
func (x nodeFit) mayHold(n *corev1.Node, volumes []*corev1.PersistentVolume) bool {
	isShunned := placement.Shunned(n) && placement.Untolerated(n, x.pod.Spec.Tolerations) != nil
	return !isShunned && !slices.ContainsFunc(volumes, func(v *corev1.PersistentVolume) bool {
		class := get[*storagev1.StorageClass](x.search, keyOf(storageClasses, "", v.Spec.StorageClassName))
		return claims.Home(v) != n.Name && class != nil && !claims.InTopology(class.AllowedTopologies, n)
	})
}

// canTake reports whether a node accepts the pod, and has room for the volumes that are on other nodes.
func (x nodeFit) canTake(n *corev1.Node, volumes []*corev1.PersistentVolume) bool {
	room, reported := claims.LocalRoom(n, x.search.localUsage()[n.Name])
	for _, v := range volumes {
		if claims.Home(v) != n.Name {
			room -= claims.Bytes(v.Spec.Capacity.Storage())
		}
	}
	return mayRunOn(x.pod, n) && (room >= 0 || !reported)
}

// nodesForDevices returns all nodes that the pod, its volumes and its held claims allow.
func (x nodeFit) nodesForDevices(held []*resourcev1.ResourceClaim) []*corev1.Node {
	rules := x.nodeRules()
	for _, claim := range held {
		rules = append(rules, deviceclaims.Nodes(claim.Status.Allocation))
	}
	return allowedNodes(x.search, rules, len(x.search.allNodes))
}

// largeEnough reports whether each container of the pod would fit on an empty node. Nodes do not list the devices of DeviceClasses.
func (x nodeFit) largeEnough(n *corev1.Node) bool {
	for i := range x.pod.Spec.Containers {
		for name, q := range x.pod.Spec.Containers[i].Resources.Requests {
			if q.Cmp(n.Status.Allocatable[name]) > 0 && classFor(x.search, name) == nil {
				return false
			}
		}
	}
	return true
}

// taintedNode returns the first node that is large enough for the pod, but has a manual taint that keeps the pod away, or nil.
func (x nodeFit) taintedNode(candidates []*corev1.Node) *corev1.Node {
	for _, n := range candidates {
		if x.largeEnough(n) && manualTaint(n, x.pod) != nil {
			return n
		}
	}
	return nil
}

func (x nodeFit) explainTaint(f *Finding, n *corev1.Node) {
	taint := manualTaint(n, x.pod)
	f.refine("it does not tolerate the taint "+taint.ToString()+" of node "+n.Name, nodeKey(n.Name))
	// No remedy may lift a NoExecute taint, which is how an administrator distrusts a node. That node can keep the pod off other
	// nodes with a zone of its own.
	if placement.Shunned(n) {
		f.Advice = "Find out why no other node takes the pod. Give the pod a toleration only if you trust the node"
		f.Remedy = describeObject(api.Key{Resource: pods, Namespace: x.pod.Namespace, Name: x.pod.Name})
		return
	}
	f.Advice = "Give the pod a toleration or, if all pods may use the node, remove the taint"
	f.Remedy = remedy.Local("wherry taint node %s %s:%s-", remedy.Machine(n.Name), remedy.Key(taint.Key), remedy.Word(string(taint.Effect)))
}

// explainClosedNode blames the first node that is large enough for the pod, but unavailable or cordoned. It reports whether there is one.
func (x nodeFit) explainClosedNode(f *Finding, candidates []*corev1.Node) bool {
	for _, n := range candidates {
		closed := placement.Untolerated(n, x.pod.Spec.Tolerations) != nil || n.Spec.Unschedulable
		if !closed || !x.largeEnough(n) || manualTaint(n, x.pod) != nil {
			continue
		}
		if cause := reportClosedNode(x.search, n, f.Since); cause != nil {
			f.Cause = "the nodes that could take it are not available"
			f.blame(cause)
			return true
		}
	}
	return false
}

func (x nodeFit) explainSelector(f *Finding) {
	const maxLabels = 5
	var wanted []string
	f.Advice = "Correct the selector, or label a node"
	f.Remedy = remedy.Local("wherry label node NODE")
	for i, key := range slices.Sorted(maps.Keys(x.pod.Spec.NodeSelector)) {
		value := x.pod.Spec.NodeSelector[key]
		wanted = append(wanted, key+"="+value)
		if i < maxLabels {
			f.Remedy = f.Remedy.With("%s=%s", remedy.Key(key), remedy.Word(value))
		}
	}
	f.Cause = "no node has the labels of its nodeSelector, " + strings.Join(wanted, " ")
}
