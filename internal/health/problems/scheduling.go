package problems

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxCandidates limits the nodes that are examined for one pod without devices.
const maxCandidates = 100

// unscheduled says why a pod has no node.
func (t troubledPod) unscheduled() *Finding {
	s := t.search
	f := &Finding{Key: t.key, Reason: "Unschedulable", Since: t.stuckSince()}
	if len(t.pod.Spec.SchedulingGates) == 0 && t.explainMissingDeviceClaim(f) {
		return f
	}
	condition := podstate.Condition(t.pod, corev1.PodScheduled)
	if t.explainPreparation(f, condition) {
		return f
	}
	if condition == nil || condition.Reason != corev1.PodReasonUnschedulable {
		f.Cause = fmt.Sprintf("the scheduler %q has not placed it", t.pod.Spec.SchedulerName)
		f.Quiet = s.recent(f.Since, patience) || len(t.pod.Spec.SchedulingGates) > 0
		t.workload.suggestEdit(f, "Check its schedulerName and schedulingGates")
		return f
	}
	verdict := messages.ParseUnschedulable(condition.Message)
	f.Cause = "no node can take it: " + verdict.Summary
	f.brief = clip(f.Cause)
	f.Quiet = t.pod.Status.NominatedNodeName != "" && s.recent(f.Since, patience)
	t.workload.suggestEdit(f, "Relax its demands, or add a node")

	switch claim := t.missingClaim(); {
	case claim != "":
		f.Reason = "MissingClaim"
		f.Cause = "its claim " + claim + " does not exist"
		f.Advice = "Create the claim or, if it was deleted, bring it back"
		f.Remedy = undeleteClaim(s, claimKey(t.key.Namespace, claim))
	case len(s.allNodes) == 0:
		f.blame(reportNoNodes(s, f.Since))
	case !t.explainDevices(f, verdict):
		t.explainObstacle(f, verdict, allowedNodes(s, t.fit.nodeRules(), maxCandidates))
	}
	return f
}

// explainPreparation explains a pod for which the scheduler has found a node, but whose devices or volumes are not ready. It reports
// whether the pod is such a pod. condition is the pod's condition PodScheduled, or nil.
func (t troubledPod) explainPreparation(f *Finding, condition *corev1.PodCondition) bool {
	switch awaited := t.devices.awaitedClaim(); {
	case condition != nil && condition.Reason == corev1.PodReasonSchedulerError:
		f.Cause = "the scheduler could not prepare it: " + condition.Message
		f.suggest("Its Events say more", describeObject(t.key))
		t.suggestDeviceQuota(f, condition.Message)
	case awaited != "":
		f.Cause = "it waits until the driver has made the devices of ResourceClaim " + awaited + " ready (bindingConditions)"
		f.suggest("See what the driver reports", remedy.Wherry(t.key.Namespace, "get %s -o yaml", targetAs("resourceclaim", awaited)))
	default:
		return false
	}
	f.Quiet = t.search.recent(f.Since, patience)
	return true
}

// missingClaim returns the name of a claim that the pod needs and that nothing will create, or "".
func (t troubledPod) missingClaim() string {
	for _, use := range claims.OfPod(t.pod) {
		claim := get[*corev1.PersistentVolumeClaim](t.search, claimKey(t.pod.Namespace, use.Claim))
		if claim == nil && !use.Ephemeral {
			return use.Claim
		}
	}
	return ""
}

// reportNoNodes returns the finding about a cluster without nodes. The first call adds it.
func reportNoNodes(s *search, since time.Time) *Finding {
	if f := s.find(clusterKey, aspectNodes); f != nil {
		return f
	}
	return s.add(&Finding{
		Key:    clusterKey,
		Aspect: aspectNodes,
		Reason: "NoNodes",
		Since:  since,
		Cause:  "it has no node that could run pods",
		Advice: "Join a node",
		Remedy: joinNode(),
	})
}

// explainObstacle looks for the simplest change that would let one of the candidates take the pod.
func (t troubledPod) explainObstacle(f *Finding, verdict messages.Unschedulable, candidates []*corev1.Node) {
	if t.fit.explainClosedNode(f, candidates) {
		return
	}
	tainted := t.fit.taintedNode(candidates)
	onlySelector := len(t.pod.Spec.NodeSelector) > 0 && len(t.fit.volumeRules()) == 0 && t.pod.Spec.Affinity == nil
	switch {
	case verdict.Insufficient != "":
		t.explainInsufficient(f, corev1.ResourceName(verdict.Insufficient))
	case tainted != nil:
		t.fit.explainTaint(f, tainted)
	case len(candidates) == 0 && onlySelector:
		t.fit.explainSelector(f)
	case len(candidates) == 0:
		t.fit.explainSplitClaims(f)
	}
}

// allowedNodes returns the first nodes that all rules allow, at most limit.
func allowedNodes(s *search, rules []placement.Rules, limit int) []*corev1.Node {
	var allowed []*corev1.Node
	needs := placement.Needs{Ties: rules}
	for _, n := range s.allNodes {
		if !needs.On(n).Excluded {
			allowed = append(allowed, n)
		}
		if len(allowed) == limit {
			break
		}
	}
	return allowed
}

// reportClosedNode returns why the cluster keeps new pods away from a node, or nil. A cordon is a
// problem only once a pod waits for the node, so its finding is added here.
func reportClosedNode(s *search, n *corev1.Node, since time.Time) *Finding {
	key := nodeKey(n.Name)
	if !n.Spec.Unschedulable {
		return s.find(key, aspectWorking, aspectDisk, aspectMemory, aspectProcesses, aspectNetwork)
	}
	if cause := s.find(key, aspectWorking, aspectCordon); cause != nil {
		return cause
	}
	return s.add(&Finding{
		Key:     key,
		Aspect:  aspectCordon,
		Reason:  "NodeCordoned",
		Since:   since,
		Cause:   "it is cordoned, and pods wait that cannot run elsewhere",
		Advice:  "When its maintenance is over",
		Remedy:  remedy.Wherry(key.Namespace, "uncordon %s", remedy.Machine(n.Name)),
		Routine: true,
	})
}

// explainInsufficient names the container with the largest request for a resource.
func (t troubledPod) explainInsufficient(f *Finding, name corev1.ResourceName) {
	if t.pod.Spec.Resources != nil {
		return // the request is the pod's, and the scheduler's message names the resource
	}
	request := func(c corev1.Container) *resource.Quantity { return new(c.Resources.Requests[name]) }
	all := slices.Concat(t.pod.Spec.Containers, t.pod.Spec.InitContainers)
	c := slices.MaxFunc(all, func(a, b corev1.Container) int { return request(a).Cmp(*request(b)) })
	f.Cause = fmt.Sprintf("no node has enough %s left: container %s requests %s", name, c.Name, request(c))
	if isDevice := strings.Contains(string(name), "/"); isDevice { // its request must equal its limit
		t.workload.suggestEdit(f, "Start the device's plugin on a node, or remove the request")
		return
	}
	flag := remedy.Format("--requests=%s=AMOUNT", remedy.Key(string(name)))
	t.workload.suggestResources(f, "Add a node, or lower the request", c.Name, flag)
}

// manualTaint returns a taint that a person has set and that keeps a pod away, or nil.
func manualTaint(n *corev1.Node, p *corev1.Pod) *corev1.Taint {
	manual := slices.DeleteFunc(slices.Clone(n.Spec.Taints), func(t corev1.Taint) bool {
		return strings.HasPrefix(t.Key, "node.kubernetes.io/") || strings.Contains(t.Key, "wherry.dev/")
	})
	return placement.Untolerated(&corev1.Node{Spec: corev1.NodeSpec{Taints: manual}}, p.Spec.Tolerations)
}
