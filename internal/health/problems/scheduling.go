package problems

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

var insufficient = regexp.MustCompile(`Insufficient ([-\w./]*\w)`)

// unscheduled says why a pod has no node.
func (f *finder) unscheduled(key api.Key, p *corev1.Pod, owner *Finding) *Finding {
	since, c := p.CreationTimestamp.Time, podstate.Condition(p, corev1.PodScheduled)
	if c == nil || c.Reason != corev1.PodReasonUnschedulable {
		one := f.draft(key, "Unschedulable", since, "the scheduler %q has not placed it", p.Spec.SchedulerName).
			fix("Check its schedulerName and schedulingGates", "edit %s", owner.target())
		one.Quiet = f.recent(since, patience) || len(p.Spec.SchedulingGates) > 0
		return one
	}
	said, _, _ := strings.Cut(c.Message, " preemption:")
	one := f.draft(key, "Unschedulable", since, "no node can take it: %s", strings.TrimSuffix(said, ".")).
		fix("Relax its demands, or add a node", "edit %s", owner.target())
	one.Quiet, one.brief = p.Status.NominatedNodeName != "" && f.recent(since, patience), one.Cause
	rules := []placement.Rules{placement.RulesOf(&p.Spec)}
	for _, u := range claims.OfPod(p) {
		claim := get[*corev1.PersistentVolumeClaim](f, keyOf(claimsKey, p.Namespace, u.Claim))
		if claim == nil && !u.Ephemeral {
			one.Reason, one.Cause = "MissingClaim", clip("its claim "+u.Claim+" does not exist")
			return one.fix("Create the claim or, if it was deleted, bring it back", "volume undelete %s", u.Claim)
		} else if claim == nil {
			continue
		}
		if v := get[*corev1.PersistentVolume](f, keyOf(volumes, "", claim.Spec.VolumeName)); v != nil {
			rules = append(rules, placement.RulesOfVolume(v))
		}
	}
	return f.obstacle(one, p, owner, rules, said)
}

// maxCandidates limits the nodes that are examined for one pod.
const maxCandidates = 100

// obstacle looks for the simplest change that would give a pod a node.
func (f *finder) obstacle(one *Finding, p *corev1.Pod, owner *Finding, rules []placement.Rules, said string) *Finding {
	if len(f.allNodes) == 0 {
		if f.find(theCluster, "nodes") == nil {
			f.add(theCluster, "NoNodes", one.Since, "it has no node that could run pods").about("nodes").
				fix("Join a node", "cluster token create --role node --print-join-command")
		}
		return one.under(f.find(theCluster, "nodes"))
	}
	candidates, tainted := 0, (*corev1.Node)(nil)
	for _, n := range f.allNodes {
		if slices.ContainsFunc(rules, func(r placement.Rules) bool { return !r.Allow(n) }) {
			continue
		} else if candidates++; candidates > maxCandidates {
			break
		}
		switch {
		case !largeEnough(n, p):
		case ownTaint(n, p) != nil:
			tainted = cmp.Or(tainted, n)
		case placement.Untolerated(n, p.Spec.Tolerations) != nil, n.Spec.Unschedulable:
			if cause := f.closed(n, one.Since); cause != nil {
				one.Cause = "the nodes that could take it are not available"
				return one.under(cause)
			}
		}
	}
	switch m := insufficient.FindStringSubmatch(said); {
	case m != nil && p.Spec.Resources != nil: // the scheduler's message names the resource
	case m != nil:
		request := func(c corev1.Container) *resource.Quantity {
			return new(c.Resources.Requests[corev1.ResourceName(m[1])])
		}
		c := slices.MaxFunc(slices.Concat(p.Spec.Containers, p.Spec.InitContainers),
			func(a, b corev1.Container) int { return request(a).Cmp(*request(b)) })
		one.Cause = clip(fmt.Sprintf("no node has enough %s left: container %s requests %s", m[1], c.Name, request(c)))
		one.fix("Add a node, or lower the request", setResources, owner.target(), c.Name, "--requests="+m[1]+"=AMOUNT")
		if strings.Contains(m[1], "/") { // its request must equal its limit
			one.fix("Start the device's plugin on a node, or remove the request", "edit %s", owner.target())
		}
	case tainted != nil:
		t := ownTaint(tainted, p)
		one.Cause = "it does not tolerate the taint " + t.ToString() + " of node " + tainted.Name
		one.sources = []api.Key{nodeKey(tainted.Name)}
		one.run("Give the pod a toleration, or remove the taint", "wherry taint node %s %s", tainted.Name, t.Key+":"+string(t.Effect)+"-")
	case candidates == 0 && len(p.Spec.NodeSelector) > 0 && len(rules) == 1 && p.Spec.Affinity == nil:
		wanted := strings.Split(labels.Set(p.Spec.NodeSelector).String(), ",")
		one.Cause = clip("no node has the labels of its nodeSelector, " + strings.Join(wanted, " "))
		one.run("Correct the selector, or label a node", "wherry label node NODE"+strings.Repeat(" %s", min(len(wanted), 5)),
			wanted[:min(len(wanted), 5)]...)
	}
	return one
}

// closed returns why the cluster keeps new pods away from a node, or nil.
func (f *finder) closed(n *corev1.Node, since time.Time) *Finding {
	for _, aspect := range []string{"", "disk", "memory", "processes", "network", "cordon"} {
		if cause := f.find(nodeKey(n.Name), aspect); cause != nil {
			return cause
		}
	}
	if !n.Spec.Unschedulable {
		return nil
	}
	one := f.add(nodeKey(n.Name), "NodeCordoned", since, "it is cordoned, and pods wait that cannot run elsewhere").about("cordon")
	one.fix("When its maintenance is over", "uncordon %s", n.Name).Routine = true
	return one
}

// ownTaint returns a taint that a person has set, and that keeps a pod away.
func ownTaint(n *corev1.Node, p *corev1.Pod) *corev1.Taint {
	own := slices.DeleteFunc(slices.Clone(n.Spec.Taints), func(t corev1.Taint) bool {
		return strings.HasPrefix(t.Key, "node.kubernetes.io/") || strings.Contains(t.Key, "wherry.dev/")
	})
	return placement.Untolerated(&corev1.Node{Spec: corev1.NodeSpec{Taints: own}}, p.Spec.Tolerations)
}

// largeEnough reports whether each container of a pod would fit on an empty node.
func largeEnough(n *corev1.Node, p *corev1.Pod) bool {
	for i := range p.Spec.Containers {
		for name, q := range p.Spec.Containers[i].Resources.Requests {
			if q.Cmp(n.Status.Allocatable[name]) > 0 {
				return false
			}
		}
	}
	return true
}
