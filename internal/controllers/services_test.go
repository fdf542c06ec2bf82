package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/testkit"
)

// shows waits until the text of an object, or the error of reading it, contains want.
func shows[T api.Object](c *cluster, key api.Key, text func(T) string, want string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		obj, err := get[T](c, key.Resource, key.Namespace, key.Name)
		got := fmt.Sprint(err)
		if err == nil {
			got = text(obj)
		}
		if !strings.Contains(got, want) {
			return fmt.Errorf("%s: %s, want %s", key, got, want)
		}
		return nil
	})
}

// TestServiceCIDR checks that a deleted range waits for its services, and that their addresses have IPAddress objects.
func TestServiceCIDR(t *testing.T) {
	c := newCluster(t, nil)
	cidr, ip := api.Key{Resource: alloc.ServiceCIDRs, Name: "more"}, api.Key{Resource: alloc.IPAddresses, Name: "203.0.113.10"}
	ready := func(r *networkingv1.ServiceCIDR) string {
		return string(r.Status.Conditions[0].Status) + " " + r.Status.Conditions[0].Reason
	}
	parent := func(a *networkingv1.IPAddress) string { return fmt.Sprint(*a.Spec.ParentRef) }
	c.make(&networkingv1.IPAddress{}, `{metadata: {name: 203.0.113.11}, spec: {parentRef: {resource: gateways, name: g}}}`)
	c.make(&networkingv1.ServiceCIDR{}, `{metadata: {name: more}, spec: {cidrs: [203.0.113.0/24]}}`)
	shows(c, cidr, ready, "True Ready")
	c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default}, spec: {clusterIP: 203.0.113.10, ports: [{port: 80}]}}`)
	shows(c, ip, parent, "services default web")
	c.delete(cidr.Resource, "", cidr.Name)
	c.delete(ip.Resource, "", ip.Name)
	shows(c, ip, parent, "services default web")
	shows(c, cidr, ready, "False Terminating")
	c.delete("services", "default", "web")
	shows(c, ip, parent, "not found")
	shows(c, cidr, ready, "not found")
	shows(c, api.Key{Resource: alloc.IPAddresses, Name: "203.0.113.11"}, parent, "gateways")
	shows(c, api.Key{Resource: alloc.IPAddresses, Name: "10.96.0.1"}, parent, "services default kubernetes")
}

func TestLoadBalancerFinalizer(t *testing.T) {
	c := newCluster(t, nil)
	const set = "[service.kubernetes.io/load-balancer-cleanup]"
	want := func(name, text string) {
		t.Helper()
		key := api.Key{Resource: "services", Namespace: "default", Name: name}
		shows(c, key, func(s *corev1.Service) string { return fmt.Sprint(s.Finalizers) }, text)
	}
	for _, name := range []string{"another, finalizers: " + set, "changed", "deleted", "disabled"} {
		c.make(&corev1.Service{}, `{metadata: {namespace: default, name: `+name+`}, spec: {type: LoadBalancer, ports: [{port: 80}]}}`)
		want(strings.Split(name, ",")[0], set)
	}
	change(c, "services", "default", "changed", func(s *corev1.Service) { s.Spec.Type = corev1.ServiceTypeClusterIP })
	want("changed", "[]")
	c.delete("services", "default", "deleted")
	want("deleted", "not found")
	c.make(&corev1.ConfigMap{}, `{metadata: {namespace: kube-system, name: wherry}, data: {load-balancer: none}}`)
	want("disabled", "[]")
	want("another", set)
}

func TestHintsFollowTheZone(t *testing.T) {
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default},
		spec: {trafficDistribution: PreferSameNode, selector: {app: web}, ports: [{port: 80}]}}`)
	c.make(&corev1.Pod{}, `{metadata: {name: web, namespace: default, labels: {app: web}}, spec: {containers: [{name: c, image: web}]}}`)
	want := func(hints string, triggerTime bool) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			all := list[*discoveryv1.EndpointSlice](c, "endpointslices.discovery.k8s.io", "default")
			for _, s := range all {
				_, annotated := s.Annotations[corev1.EndpointsLastChangeTriggerTime]
				if e := s.Endpoints; len(e) == 1 && e[0].Hints != nil && fmt.Sprint(*e[0].Hints) == hints && annotated == triggerTime {
					return nil
				}
			}
			return fmt.Errorf("no slice has the hints %s: %v", hints, all)
		})
	}
	want("{[] [{n1}]}", true)
	change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = "a" })
	want("{[{a}] [{n1}]}", false)
	change(c, "services", "default", "web", func(s *corev1.Service) { *s.Spec.TrafficDistribution = "PreferClose" })
	want("{[{a}] []}", false)
}

// TestTopologyModeFollowsTheNodes adds and removes a zone whose node has no pod of the Service.
func TestTopologyModeFollowsTheNodes(t *testing.T) {
	c := newCluster(t, nil)
	c.node("n1")
	c.register("n2")
	change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = "a" })
	c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default, annotations: {service.kubernetes.io/topology-mode: Auto}},
		spec: {trafficDistribution: PreferSameZone, selector: {app: web}, ports: [{port: 80}]}}`)
	for _, name := range []string{"one", "two"} {
		c.make(&corev1.Pod{}, `{metadata: {name: `+name+`, namespace: default, labels: {app: web}},
			spec: {nodeName: n1, containers: [{name: c, image: web}]}}`)
	}
	want := func(zones ...string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			var got []string
			for _, s := range list[*discoveryv1.EndpointSlice](c, "endpointslices.discovery.k8s.io", "default") {
				for _, e := range s.Endpoints {
					if e.Hints != nil {
						got = append(got, e.Hints.ForZones[0].Name)
					} else if s.Labels[discoveryv1.LabelServiceName] == "web" && *e.Conditions.Ready {
						got = append(got, "none")
					}
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, zones) {
				return fmt.Errorf("the hints are %q, want %q", got, zones)
			}
			return nil
		})
	}
	want("none", "none")
	change(c, "nodes", "", "n2", func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = "b" })
	want("a", "b")
	c.delete("nodes", "", "n2")
	want("none", "none")
}
