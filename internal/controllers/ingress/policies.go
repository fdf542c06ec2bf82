package ingress

import (
	"context"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const reasonPolicy = "NetworkPolicyNotWritten"

// policyTasks admit ingressd to the ports of Compose services that Ingresses and routes name. A project's networks isolate its
// pods, although its author has written no policy. All other ports stay closed to ingressd, which also serves other tenants.
func (c *controller) policyTasks(s *store.Snapshot, connections []ingresses.Connection) (tasks []*task) {
	wanted := map[api.Key][]ingresses.Connection{}
	for _, to := range connections {
		if to.ToProject {
			key := api.Key{Resource: view.Policies, Namespace: to.Service.Namespace, Name: to.Service.Name + projects.IngressPolicySuffix}
			wanted[key] = append(wanted[key], to)
		}
	}
	for key, list := range wanted {
		if t := c.policyTask(s, key, list); t != nil {
			tasks = append(tasks, t)
		}
	}
	for r := range s.Scan(view.Policies, "", api.Key{}) {
		if wanted[r.Key] != nil || r.Index.Deleting || !isIngressPolicy(r) {
			continue
		}
		tasks = append(tasks, &task{
			id:      r.Key.String(),
			about:   decode[networkingv1.NetworkPolicy](s, r),
			reason:  reasonPolicy,
			version: r.ResourceVersion(),
			write: func(ctx context.Context) (api.Object, error) {
				return nil, reconcile.DeleteAll(ctx, c.write, []*api.Record{r})
			},
		})
	}
	return tasks
}

// isIngressPolicy reports whether the controller has created a policy. A user's copy has another name.
func isIngressPolicy(r *api.Record) bool {
	return strings.HasSuffix(r.Name, projects.IngressPolicySuffix) && r.Index.Labels[projects.IngressPolicyLabel] != ""
}

// policyTask returns the write for the connections to one Service, or nil if the policy is up to date or a user's.
func (c *controller) policyTask(s *store.Snapshot, key api.Key, connections []ingresses.Connection) *task {
	spec := admitting(connections)
	t := &task{id: key.String(), about: connections[0].Service, reason: reasonPolicy, value: spec}
	r, exists := s.Get(key)
	if !exists {
		meta := metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name, Labels: map[string]string{projects.IngressPolicyLabel: "true"}}
		want := &networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: spec}
		t.version = "missing at " + strconv.FormatUint(s.Revision(), 10)
		t.write = func(ctx context.Context) (api.Object, error) { return c.write.Create(ctx, want.DeepCopy()) }
		return t
	}
	have := decode[networkingv1.NetworkPolicy](s, r)
	if !isIngressPolicy(r) || equality.Semantic.DeepEqual(have.Spec, spec) {
		return nil
	}
	want := &networkingv1.NetworkPolicy{ObjectMeta: have.ObjectMeta, Spec: spec}
	t.version = r.ResourceVersion()
	t.write = func(ctx context.Context) (api.Object, error) { return c.write.Update(ctx, want.DeepCopy()) }
	return t
}

// admitting returns the policy that allows the connections to one Service.
func admitting(connections []ingresses.Connection) networkingv1.NetworkPolicySpec {
	var ports []intstr.IntOrString
	for _, to := range connections {
		ports = append(ports, to.Port)
	}
	slices.SortFunc(ports, func(a, b intstr.IntOrString) int { return strings.Compare(a.String(), b.String()) })
	ingressd := &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: routing.Namespace}}
	rule := networkingv1.NetworkPolicyIngressRule{From: []networkingv1.NetworkPolicyPeer{{NamespaceSelector: ingressd}}}
	for _, port := range slices.Compact(ports) {
		rule.Ports = append(rule.Ports, networkingv1.NetworkPolicyPort{Protocol: new(corev1.ProtocolTCP), Port: &port})
	}
	return networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: connections[0].Service.Spec.Selector},
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
		Ingress:     []networkingv1.NetworkPolicyIngressRule{rule},
	}
}
