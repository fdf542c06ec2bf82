package movecheck

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
)

// isPluginPolicy reports whether an object is a network policy that only a CNI plug-in or a mesh enforces.
func isPluginPolicy(o *object) bool {
	if o.Kind == "PeerAuthentication" {
		return mentions(encode(o.spec()), "strict")
	}
	return strings.HasSuffix(o.Kind, "NetworkPolicy") && o.resource != networkPolicies
}

// checkNetworkPolicies reports the policies that would admit more than before, and those that would keep the ingress out.
func checkNetworkPolicies(c *cluster, routes []*route, r *report) {
	for _, o := range c.filter(isPluginPolicy) {
		replaces := func(p *object) bool { return p.Name == o.Name && (o.Namespace == "" || p.Namespace == o.Namespace) }
		if !slices.ContainsFunc(c.byResource[networkPolicies], replaces) {
			r.add(Open, o, "has no effect, so the traffic that it refuses would pass; first write a NetworkPolicy with the same name")
		}
	}
	for _, rt := range routes {
		for _, pod := range rt.pods {
			if list := isolating(c, pod); len(list) > 0 && !slices.ContainsFunc(list, admitsIngress) {
				r.add(NeedsSetting, list[0], "keeps the ingress from a route's pods; admit the namespace %s", routing.Namespace)
			}
		}
	}
}

// isolating returns the NetworkPolicies that limit the traffic to a pod.
func isolating(c *cluster, pod metav1.ObjectMeta) []*object {
	return slices.DeleteFunc(slices.Clone(c.byResource[networkPolicies]), func(p *object) bool {
		onlyEgress := slices.Equal(texts(p.spec(), "policyTypes"), []string{"Egress"})
		return p.Namespace != pod.Namespace || onlyEgress || !selects(p.spec(), "podSelector", pod.Labels)
	})
}

func admitsIngress(p *object) bool {
	isIngress := func(peer any) bool {
		return has(peer, "namespaceSelector") && !has(peer, "podSelector.*") &&
			selects(peer, "namespaceSelector", map[string]string{corev1.LabelMetadataName: routing.Namespace})
	}
	return slices.ContainsFunc(at(p.spec(), "ingress"), func(rule any) bool {
		return !has(rule, "from") || slices.ContainsFunc(at(rule, "from"), isIngress)
	})
}

// admission is what the network policies of a proxy's pod admit. Their rules add up.
type admission struct {
	// port is the listener's port, or empty.
	port     string
	proxies  []*proxy
	policies []string // those that isolate the pod
	networks []string
	isPublic bool
	denials  []guard
}

// networkGuards returns the limits that network policies put on the clients of a proxy's pod. The ingress has other pods.
func networkGuards(c *cluster, pod metav1.ObjectMeta, port string, proxies []*proxy) []guard {
	a := &admission{port: port, proxies: proxies}
	for _, p := range isolating(c, pod) {
		a.policies = append(a.policies, p.String())
		for _, rule := range at(p.spec(), "ingress") {
			a.admit(!has(rule, "from"), texts(rule, "from.ipBlock.cidr"), texts(rule, "ports.port"))
			a.denials = append(a.denials, listGuards(denyList, p.String(), texts(rule, "from.ipBlock.except")...)...)
		}
	}
	set := labels.Merge(pod.Labels, labels.Set{"io.kubernetes.pod.namespace": pod.Namespace})
	for key, value := range (moved{c}).Lookup(api.Key{Resource: "namespaces", Name: pod.Namespace}).GetLabels() {
		set["io.cilium.k8s.namespace.labels."+key] = value
	}
	for _, p := range c.filter(isPluginPolicy) {
		if p.Namespace == "" || p.Namespace == pod.Namespace {
			a.addPluginPolicy(p, set)
		}
	}
	source := strings.Join(slices.Compact(a.policies), " and ")
	switch {
	case source == "", a.isPublic:
		return a.denials
	case len(a.networks) == 0:
		return append(a.denials, guard{kind: private, source: source})
	}
	return append(a.denials, listGuards(allowList, source, a.networks...)...)
}

// admit adds a rule. A rule for everybody counts only on the route's port, or an open port for metrics would hide an allow list.
func (a *admission) admit(everybody bool, networks, ports []string) {
	if !everybody && !slices.Contains(networks, "0.0.0.0/0") {
		a.networks = append(a.networks, networks...)
		return
	}
	isRoutes := func(port string) bool {
		if slices.ContainsFunc(a.proxies, func(p *proxy) bool { return strings.HasSuffix(p.options["validating-webhook"], ":"+port) }) {
			return false
		}
		return port == a.port || isOneOf(cmp.Or(a.port, "443"), "443 8443") && isOneOf(port, "443 8443 10443 https websecure")
	}
	a.isPublic = a.isPublic || len(ports) == 0 || slices.ContainsFunc(ports, isRoutes)
}

// addPluginPolicy reads a policy of Cilium or Calico. Calico's selectors are not read, and count as matching.
func (a *admission) addPluginPolicy(p *object, pod labels.Set) {
	if has(p.spec(), "ingress.source.nets", "ingress.source.notNets") {
		a.denials = append(a.denials, guard{kind: unknown, source: p.String()})
	}
	networks := func(rule any) []string {
		return texts(rule, "fromCIDR", "fromCIDRSet.cidr", "fromCIDRSet.cidrGroupRef")
	}
	for _, spec := range append(at(p.Content, "spec"), at(p.Content, "specs")...) {
		if !has(spec, "endpointSelector") || !selects(spec, "endpointSelector", pod) {
			continue
		}
		if has(spec, "ingress") && text(spec, "enableDefaultDeny.ingress") != "false" {
			a.policies = append(a.policies, p.String())
		}
		for _, rule := range at(spec, "ingress") {
			onlyPorts := has(rule, "toPorts") && !mentions(encode(rule), `"from`)
			onlySomeRequests := has(rule, "toPorts.rules.*", "toPorts.serverNames")
			everybody := (onlyPorts || includesOutside(rule)) && !onlySomeRequests
			if onlySomeRequests && len(networks(rule)) > 0 {
				a.denials = append(a.denials, guard{kind: unknown, source: p.String()})
			}
			a.admit(everybody, networks(rule), texts(rule, "toPorts.ports.port"))
		}
		if includesOutside(at(spec, "ingressDeny")) {
			a.denials = append(a.denials, guard{kind: private, source: p.String()})
		}
		denied := append(networks(at(spec, "ingressDeny")), texts(spec, "ingress.fromCIDRSet.except")...)
		a.denials = append(a.denials, listGuards(denyList, p.String(), denied...)...)
	}
}

// includesOutside reports whether rules of Cilium name the clients outside the cluster.
func includesOutside(rules any) bool {
	return slices.ContainsFunc(texts(rules, "fromEntities"), func(name string) bool { return isOneOf(name, "all world world-ipv4") })
}
