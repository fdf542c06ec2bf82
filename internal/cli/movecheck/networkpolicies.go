package movecheck

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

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

// networkGuards returns the limits that network policies put on the clients of a proxy's pods. The ingress has other pods.
func networkGuards(c *cluster, pod metav1.ObjectMeta) (list []guard) {
	for _, p := range isolating(c, pod) {
		blocks := at(p.spec(), "ingress.from.ipBlock")
		list = append(list, listGuards(allowList, p.String(), texts(blocks, "cidr")...)...)
		list = append(list, listGuards(denyList, p.String(), texts(blocks, "except")...)...)
	}
	return append(list, pluginGuards(c, pod)...)
}

// pluginGuards is networkGuards for the policies of Cilium and Calico. Calico's selectors are not read, and count as matching.
func pluginGuards(c *cluster, pod metav1.ObjectMeta) (list []guard) {
	set := labels.Merge(pod.Labels, labels.Set{"io.kubernetes.pod.namespace": pod.Namespace})
	if namespace := c.get("namespaces", "", pod.Namespace); namespace != nil {
		for key, value := range namespace.Labels {
			set["io.cilium.k8s.namespace.labels."+key] = value
		}
	}
	for _, p := range c.filter(isPluginPolicy) {
		if p.Namespace != "" && p.Namespace != pod.Namespace {
			continue
		}
		for _, spec := range append(at(p.Content, "spec"), at(p.Content, "specs")...) {
			if has(spec, "nodeSelector") || !selects(spec, "endpointSelector", set) {
				continue
			}
			allowed := texts(spec, "ingress.fromCIDR", "ingress.fromCIDRSet.cidr", "ingress.fromCIDRSet.cidrGroupRef")
			denied := texts(spec, "ingressDeny.fromCIDR", "ingressDeny.fromCIDRSet.cidr", "ingressDeny.fromCIDRSet.cidrGroupRef",
				"ingress.fromCIDRSet.except")
			list = slices.Concat(list, listGuards(allowList, p.String(), allowed...), listGuards(denyList, p.String(), denied...))
			if has(spec, "ingress.source.nets", "ingress.source.notNets") {
				list = append(list, guard{kind: unknown, source: p.String()})
			}
		}
	}
	return list
}
