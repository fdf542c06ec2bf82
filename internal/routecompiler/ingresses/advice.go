package ingresses

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/patterns"
	"github.com/wherry-project/wherry/internal/routing"
)

// Neighbours is what Advice reads.
type Neighbours struct {
	// Owners is the data of the ConfigMap OwnersKey.
	Owners  map[string]string
	Classes []*networkingv1.IngressClass
	// Ingresses returns the Ingresses of a namespace.
	Ingresses func(namespace string) ([]*networkingv1.Ingress, error)
}

// Advice returns what the writer of an Ingress that Wherry serves is told: the problems of the Ingress itself, and the
// hosts that it will not get. It does not compile the cluster's routes, so the Ingress's Events may tell more.
func Advice(ing *networkingv1.Ingress, n Neighbours) ([]string, error) {
	withRegexps, err := n.regexpHosts(ing)
	if err != nil {
		return nil, err
	}
	class := ownOf(n.Classes).of(ing)
	in := parse(ing, withRegexps, class != nil && limitsClients(class))
	list := in.findings
	shared := map[string]map[string]bool{} // by owner
	for _, name := range in.hosts {
		owner := n.Owners[recordKey(name)]
		if owner == "" && routing.IsReserved(name) {
			list.add(ReasonHost, reservedHost, name, OwnersKey.Namespace, OwnersKey.Name)
		}
		if owner == "" || owner == ing.Namespace {
			continue
		}
		if shared[owner] == nil {
			if shared[owner], err = n.sharedHosts(owner, ing.Namespace); err != nil {
				return nil, err
			}
		}
		if !shared[owner][name] {
			list.add(ReasonHost, foreignHost, name, owner, ing.Namespace)
		}
	}
	return list.messages(), nil
}

// RouteAdvice returns what the writer of a custom object is told, if it is a route of one of Wherry's Gateways: the problems of
// its annotations and its rules. The route's status and Events tell those that depend on other objects.
func RouteAdvice(resource string, obj *api.Dynamic, lookup func(api.Key) api.Object) []string {
	kind := gateways.RouteKind(resource)
	if kind == "" {
		return nil
	}
	spec := routes.Parse(kind, "", obj.Content["spec"])
	if !gateways.Serves(obj.Namespace, spec, lookup) {
		return nil
	}
	list := parseRoute(&gateways.Route{Object: obj, Source: routing.Source{Kind: kind}, Spec: spec}, nil).findings
	for _, rule := range spec.Rules {
		if rule.Fault.Exists() {
			list.add(rule.Fault.Reason, "%s", rule.Fault.Message)
		}
		for _, m := range rule.Matches {
			if m.Broken != "" {
				list.add(reasonPath, "%s, so the match is not served; correct it; the syntax is RE2", m.Broken)
			}
		}
	}
	return list.messages()
}

// regexpHosts returns the argument of parse. Most Ingresses have no path that depends on it, and cost no list.
func (n Neighbours) regexpHosts(ing *networkingv1.Ingress) ([]string, error) {
	isSpecial := func(p networkingv1.HTTPIngressPath) bool { return strings.ContainsAny(p.Path, patterns.Operators) }
	hasSpecial := func(r networkingv1.IngressRule) bool {
		return r.HTTP != nil && slices.ContainsFunc(r.HTTP.Paths, isSpecial)
	}
	if !slices.ContainsFunc(ing.Spec.Rules, hasSpecial) {
		return nil, nil
	}
	siblings, err := n.served(ing.Namespace)
	siblings = slices.DeleteFunc(siblings, func(other *networkingv1.Ingress) bool { return other.Name == ing.Name })
	return regexpHostsOf(append(siblings, ing)).of(ing), err
}

func (n Neighbours) served(namespace string) ([]*networkingv1.Ingress, error) {
	list, err := n.Ingresses(namespace)
	return slices.DeleteFunc(slices.Clone(list), func(ing *networkingv1.Ingress) bool { return !Ours(ing, n.Classes) }), err
}

// sharedHosts returns the hosts that the Ingresses of one namespace share with another.
func (n Neighbours) sharedHosts(owner, guest string) (map[string]bool, error) {
	list, err := n.served(owner)
	hosts := map[string]bool{}
	for _, ing := range list {
		if ing.Annotations[shareHosts] == "" { // most Ingresses need not be parsed
			continue
		}
		if in := parse(ing, nil, false); lists(in.hostGuests(), guest) {
			for _, name := range in.hosts {
				hosts[name] = true
			}
		}
	}
	return hosts, err
}

// ServiceAdvice returns what the writer of a Service is told about its annotations for ingress controllers. It returns
// nothing if another controller is installed, for which they may be meant.
func ServiceAdvice(svc *corev1.Service, classes []*networkingv1.IngressClass) []string {
	if hasOtherController(classes) {
		return nil
	}
	return parseService(svc).findings.messages()
}

func (l *findings) messages() (out []string) {
	for _, f := range *l {
		out = append(out, f.message)
	}
	return out
}
