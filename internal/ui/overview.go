package ui

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/placement"
)

// overview is the first page.
type overview struct {
	Applications []*application
	Machines     []*machine
	Claims       []claim
}

// machine is a node, a member, or both.
type machine struct {
	Name, Address, Role, State, Tone, System string
	IsNode                                   bool
	Plots                                    []plot
}

type claim struct {
	*wherryv1.ClaimUsage
	Size, Tone string
}

func (v *view) overview(ctx context.Context, _ *http.Request) any {
	var page overview
	history := v.history(ctx, nil)
	for _, namespace := range v.Status.GetNamespaces() {
		for _, kind := range workloadKinds {
			o := metav1.ListOptions{}
			if kind == "Pod" { // skips most pods that have a controller
				o.LabelSelector = "!" + appsv1.DefaultDeploymentUniqueLabelKey
			}
			page.Applications = append(page.Applications,
				slices.DeleteFunc(v.applications(ctx, kind, namespace, o), func(a *application) bool {
					owner := metav1.GetControllerOf(&a.meta)
					return owner != nil && slices.Contains(workloadKinds, owner.Kind)
				})...)
		}
		v.addLinks(ctx, namespace, page.Applications)
		for _, c := range list(ctx, v, v.clients.Kube.CoreV1().PersistentVolumeClaims(namespace).List, metav1.ListOptions{}).Items {
			page.Claims = append(page.Claims, v.claim(&c, history.GetClaims()))
		}
	}
	slices.SortStableFunc(page.Applications, func(a, b *application) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	page.Machines = v.machines(ctx, metav1.ListOptions{}, history)
	return page
}

func (v *view) history(ctx context.Context, of *wherryv1.Subject) *wherryv1.GetHistoryResponse {
	h, err := v.clients.Status.GetHistory(ctx, &wherryv1.GetHistoryRequest{Of: of})
	v.note(err)
	return h
}

func (v *view) claim(c *corev1.PersistentVolumeClaim, usage []*wherryv1.ClaimUsage) claim {
	row := claim{&wherryv1.ClaimUsage{Namespace: c.Namespace, Name: c.Name}, string(c.Status.Phase), "idle"}
	for _, u := range usage {
		if u.GetNamespace() == c.Namespace && u.GetName() == c.Name {
			row.ClaimUsage = u
		}
	}
	if c.Status.Phase == corev1.ClaimBound {
		row.Size = formatBytes(c.Status.Capacity.Storage().AsApproximateFloat64())
	}
	if row.GetUsedBytes() > 0 {
		row.Size, row.Tone = formatBytes(float64(row.GetUsedBytes()))+" of "+row.Size, "ok"
	}
	row.Tone = v.tone("PersistentVolumeClaim", c.Namespace, c.Name, row.Tone)
	return row
}

// machines returns the nodes of a list, and then the other members.
func (v *view) machines(ctx context.Context, o metav1.ListOptions, history *wherryv1.GetHistoryResponse) (out []*machine) {
	for _, n := range list(ctx, v, v.clients.Kube.CoreV1().Nodes().List, o).Items {
		m := &machine{Name: n.Name, Address: append(n.Status.Addresses, corev1.NodeAddress{})[0].Address, Role: "Node", IsNode: true,
			State: "Ready", Tone: "ok", System: n.Status.NodeInfo.OSImage + " · " + n.Status.NodeInfo.KubeletVersion}
		if !placement.NodeReady(&n) {
			m.State, m.Tone = "Not ready", "critical"
		} else if n.Spec.Unschedulable {
			m.State, m.Tone = "Cordoned", "idle"
		}
		for _, h := range history.GetHistories() {
			if h.GetName() == n.Name {
				m.Plots = plots(h, n.Status.Capacity)
			}
		}
		m.Tone, out = v.tone("Node", "", n.Name, m.Tone), append(out, m)
	}
	for _, member := range v.Status.GetMembers() {
		m := &machine{Name: member.GetName(), Address: (&url.URL{Host: member.GetAddress()}).Hostname(), Role: "Member", State: "Answers"}
		if member.GetLeader() {
			m.Role = "Leader"
		}
		if m.Tone = v.tone("Member", "", m.Name, "ok"); !member.GetAnswers() {
			m.State, m.Tone = "No answer", "critical"
		}
		if i := slices.IndexFunc(out, func(n *machine) bool { return n.Name == m.Name }); i >= 0 {
			out[i].Role, out[i].Tone = m.Role+" and node", v.tone("Member", "", m.Name, out[i].Tone)
		} else {
			out = append(out, m)
		}
	}
	return out
}
