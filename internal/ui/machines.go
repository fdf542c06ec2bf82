package ui

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/placement"
)

// machine is a node, a member, or both.
type machine struct {
	Name, Address, Role, State, Tone, System string
	IsNode                                   bool
	Plots                                    []plot
}

// machines returns the nodes of a list, and then the other members.
func (v *view) machines(
	ctx context.Context, options metav1.ListOptions, history *wherryv1.GetUsageResponse,
) []*machine {
	var machines []*machine
	nodes := map[string]*machine{}
	for _, n := range list(ctx, v, v.clients.Kube.CoreV1().Nodes().List, options).Items {
		nodes[n.Name] = v.nodeMachine(&n, history)
		machines = append(machines, nodes[n.Name])
	}
	for _, member := range v.Status.GetMembers() {
		m := v.memberMachine(member)
		if node := nodes[m.Name]; node != nil {
			node.Role = m.Role + " and node"
			node.Tone = v.tone("Member", "", m.Name, node.Tone)
		} else {
			machines = append(machines, m)
		}
	}
	return machines
}

func (v *view) nodeMachine(n *corev1.Node, history *wherryv1.GetUsageResponse) *machine {
	m := &machine{
		Name:   n.Name,
		Role:   "Node",
		System: n.Status.NodeInfo.OSImage + " · " + n.Status.NodeInfo.KubeletVersion,
		IsNode: true,
	}
	if len(n.Status.Addresses) > 0 {
		m.Address = n.Status.Addresses[0].Address
	}
	m.State, m.Tone = nodeState(n)
	m.Tone = v.tone("Node", "", n.Name, m.Tone)
	for _, h := range history.GetHistories() {
		if h.GetName() == n.Name {
			m.Plots = plots(h, n.Status.Capacity)
		}
	}
	return m
}

func nodeState(n *corev1.Node) (state, tone string) {
	switch {
	case !placement.NodeReady(n):
		return "Not ready", toneCritical
	case n.Spec.Unschedulable:
		return "Cordoned", toneIdle
	default:
		return "Ready", toneOK
	}
}

func (v *view) memberMachine(member *wherryv1.MemberState) *machine {
	m := &machine{
		Name:    member.GetName(),
		Address: hostOf(member.GetAddress()),
		Role:    "Member",
		State:   "Answers",
		Tone:    v.tone("Member", "", member.GetName(), toneOK),
	}
	if member.GetLeader() {
		m.Role = "Leader"
	} else if member.GetStandby() {
		m.Role = "Standby"
	}
	if !member.GetReachable() {
		m.State = "No answer"
		m.Tone = toneCritical
	}
	return m
}
