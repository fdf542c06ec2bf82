package gateways

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
)

// parameters is what another implementation's parameters say about a Gateway's Service. Wherry does not apply them.
type parameters struct {
	name   string // for messages
	remove string // the remedy that removes the reference

	unknownKind, missing, limitsClients, fixesAddress bool
}

// readParameters reads the object that a parametersRef names. It returns the zero value if obj has nothing at path.
func readParameters(objects Objects, obj *api.Dynamic, path ...string) (p parameters) {
	field := func(name string) string { return textAt(obj, append(slices.Clip(path), name)...) }
	if field("kind") == "" {
		return p
	}
	namespace := cmp.Or(obj.Namespace, field("namespace"))
	p.name = fmt.Sprintf("the %s %s/%s", field("kind"), namespace, field("name"))
	p.remove = "remove " + strings.Join(path, ".")
	content, known := findParameters(objects, field("group"), field("kind"), api.Key{Namespace: namespace, Name: field("name")})
	p.unknownKind = !known
	p.missing = content == nil
	p.limitsClients = protections.LimitsClients(content)
	p.fixesAddress = fixesAddress(content)
	return p
}

// findParameters returns the content of parameters, or nil if they are missing, and whether their kind is known.
func findParameters(objects Objects, group, kind string, key api.Key) (content any, known bool) {
	if group == "" && kind == "ConfigMap" {
		key.Resource = "configmaps"
		if obj, ok := objects.Lookup(key).(*corev1.ConfigMap); ok {
			return obj.Data, true
		}
		return nil, true
	}
	for _, k := range protections.Parameters {
		if k.Group != group || k.Kind != kind {
			continue
		}
		for _, obj := range objects.Custom(k.Resource) {
			if obj.Namespace == key.Namespace && obj.Name == key.Name {
				return obj.Content, true
			}
		}
		return nil, true
	}
	return nil, false
}

func fixesAddress(content any) bool {
	text := fmt.Sprint(content)
	mentions := func(key string) bool { return strings.Contains(text, key) }
	return mentions("loadBalancerIP") || slices.ContainsFunc(support.AddressAnnotations, mentions)
}

// textAt returns a field of an object, or "" if it is no text.
func textAt(obj *api.Dynamic, path ...string) string {
	value, _, _ := unstructured.NestedString(obj.Content, path...)
	return value
}

// fault returns why a Gateway would reach other clients than the parameters intend.
func (p parameters) fault(g *Resolved) routes.Fault {
	const (
		reason     = gatewayv1.GatewayReasonInvalidParameters
		listRanges = "list the clients' networks (0.0.0.0/0,::/0 for all) in the Gateway's annotation " +
			corev1.AnnotationLoadBalancerSourceRangesKey
	)
	admitsAll := len(g.SourceRanges) == 0
	switch {
	case p.unknownKind: // the standard demands this
		return routes.Faultf(reason, "%s is of an unknown kind, so nothing is served; replace what it protects, then %s", p.name, p.remove)
	case p.limitsClients && admitsAll:
		return routes.Faultf(reason, "%s admits only some clients and is not applied, so nothing is served; %s", p.name, listRanges)
	case p.missing && admitsAll: // neither its deletion nor the order of applying may open the Gateway
		return routes.Faultf(reason, "%s does not exist and might admit only some clients, so nothing is served; %s, or %s",
			p.name, listRanges, p.remove)
	case p.fixesAddress && len(g.Addresses) == 0: // the first free address may be one to which a router forwards
		return routes.Faultf(reason, "%s fixes an address and is not applied, so nothing is served; put the Gateway's address into "+
			"spec.addresses, or %s", p.name, p.remove)
	}
	return routes.Fault{}
}

// classParameters returns the parameters of Wherry's classes by class, and those of other controllers' classes. The latter apply
// to every Gateway, because nothing records which class a Gateway had before it got one of Wherry's.
func (m *Model) classParameters() (own map[string]parameters, foreign []parameters) {
	own = map[string]parameters{}
	for _, class := range oldestFirst(m.objects, Classes) {
		p := readParameters(m.objects, class, "spec", "parametersRef")
		p.name += " of the GatewayClass " + class.Name
		p.remove += " from the class"
		if m.classes.isOwn[class.Name] {
			own[class.Name] = p
			continue
		}
		p.name += ", which may have been this Gateway's class,"
		p.remove = "delete that class"
		// While the class has Gateways of its own, only a limit that is certain is worth the outage.
		hasClass := func(g *api.Dynamic) bool { return textAt(g, "spec", "gatewayClassName") == class.Name }
		if slices.ContainsFunc(m.objects.Custom(Gateways), hasClass) {
			p.missing = false
			p.fixesAddress = false
		}
		if !p.unknownKind {
			foreign = append(foreign, p)
		}
	}
	return own, foreign
}

// checkParameters accepts a Gateway if it repeats what matters of its own parameters, and of those of classes.
func (m *Model) checkParameters(g *Resolved, ofClasses []parameters) routes.Fault {
	own := readParameters(m.objects, g.Object, "spec", "infrastructure", "parametersRef")
	fault := own.fault(g)
	for _, p := range ofClasses {
		fault = cmp.Or(fault, p.fault(g))
	}
	if own.name != "" && !fault.Exists() {
		m.problems.report(g.Object, routes.Faultf(ReasonIgnored, "spec.infrastructure.parametersRef is ignored, since Wherry has no "+
			"parameters; remove it"), false)
	}
	return fault
}
