// Package protections finds the policies by which other implementations of the Gateway API protect a Gateway or a route.
// Wherry does not apply them, so a change of class would otherwise publish the application.
package protections

import (
	"encoding/json"
	"regexp"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/base/labelselector"
)

// Kind is a kind of policy.
type Kind struct {
	// Resource is as in api.Key.
	Resource string
	name     string
	protects func(spec map[string]any) bool
	// istio means that a policy without targets applies to the Gateways of its namespace whose pods it selects.
	istio bool
}

// Kinds lists the known policies.
var Kinds = []Kind{
	{"securitypolicies.gateway.envoyproxy.io", "SecurityPolicy", hasMoreThanCORS, false},
	{"envoyextensionpolicies.gateway.envoyproxy.io", "EnvoyExtensionPolicy", always, false},
	{"clienttrafficpolicies.gateway.envoyproxy.io", "ClientTrafficPolicy", mentions(`"clientValidation":`), false},
	{"backendtrafficpolicies.gateway.envoyproxy.io", "BackendTrafficPolicy", mentions(`"(rateLimit|abort)":`), false},
	{"envoypatchpolicies.gateway.envoyproxy.io", "EnvoyPatchPolicy", mentions(`(?i)rbac|auth[^o]|jwt|client_cert|[."]lua`), false},
	{"authorizationpolicies.security.istio.io", "AuthorizationPolicy", always, true},
	{"requestauthentications.security.istio.io", "RequestAuthentication", always, true},
	{"trafficpolicies.gateway.kgateway.dev", "TrafficPolicy", mentions(protectingField), false},
	{"agentgatewaypolicies.agentgateway.dev", "AgentgatewayPolicy", mentions(protectingField), false},
	{"authpolicies.kuadrant.io", "AuthPolicy", always, false},
}

// Other returns the Kind for a policy that Kinds lacks, and that is known to protect. istio means that it selects as Istio's policies do.
func Other(name string, istio bool) Kind { return Kind{name: name, protects: always, istio: istio} }

const protectingField = `(?i)"\w*(auth|jwt|rbac|acl|apikey|ratelimit|extproc|waf)\w*":`

// istioRoot is the namespace whose policies apply to all namespaces.
const istioRoot = "istio-system"

func always(map[string]any) bool { return true }

func hasMoreThanCORS(spec map[string]any) bool {
	for key := range spec {
		if !slices.Contains([]string{"targetRef", "targetRefs", "targetSelectors", "mergeType", "cors"}, key) {
			return true
		}
	}
	return false
}

func mentions(expression string) func(map[string]any) bool {
	re := regexp.MustCompile(expression)
	return func(spec map[string]any) bool {
		data, err := json.Marshal(spec)
		return err != nil || re.Match(data)
	}
}

// Policy is a policy that protects its targets.
type Policy struct {
	// Name is the kind, namespace and name, for messages.
	Name      string
	namespace string
	targets   []target
	// meshWide means that the policy applies in every namespace.
	meshWide bool
}

// target selects objects. An empty field selects all.
type target struct {
	byPodLabels         bool
	kind, name, section string
	selector            labels.Selector
	// anyNamespace includes the objects of other namespaces that are attached to a Gateway of the policy's namespace.
	anyNamespace bool
}

type reference struct{ Kind, Name, Namespace, SectionName string }

type targetFields struct {
	TargetRef       *reference
	TargetRefs      []reference
	TargetSelectors []struct {
		Kind, SectionName string
		metav1.LabelSelector
		Namespaces struct{ From string }
	}
	Selector metav1.LabelSelector
}

// Parse returns nil if a policy protects nothing. If its targets cannot be read, it protects its whole namespace.
func (k Kind) Parse(namespace, name string, content map[string]any) *Policy {
	spec, _ := content["spec"].(map[string]any)
	if !k.protects(spec) {
		return nil
	}
	p := &Policy{Name: k.name + " " + namespace + "/" + name, namespace: namespace}
	var fields targetFields
	if data, err := json.Marshal(spec); err != nil || json.Unmarshal(data, &fields) != nil {
		p.targets = []target{{}}
		return p
	}
	if fields.TargetRef != nil {
		fields.TargetRefs = append(fields.TargetRefs, *fields.TargetRef)
	}
	for _, ref := range fields.TargetRefs {
		t := target{kind: ref.Kind, name: ref.Name, section: ref.SectionName}
		t.anyNamespace = ref.Namespace != "" && ref.Namespace != namespace
		if ref.Kind == "GatewayClass" { // the Gateway had that class before it got Wherry's
			t = target{kind: "Gateway"}
			p.meshWide = k.istio && namespace == istioRoot
		}
		p.targets = append(p.targets, t)
	}
	for _, s := range fields.TargetSelectors {
		t := target{kind: s.Kind, section: s.SectionName, anyNamespace: s.Namespaces.From != "" && s.Namespaces.From != "Same"}
		if selector, err := labelselector.Convert(&s.LabelSelector); err == nil {
			t.selector = selector
		}
		p.targets = append(p.targets, t)
	}
	if k.istio && len(p.targets) == 0 {
		p.meshWide = namespace == istioRoot
		p.targets = []target{podTarget(fields.Selector.MatchLabels)}
	}
	return p
}

// podTarget selects the Gateways whose pods would have some labels under Istio: the Gateway's own, and its name.
func podTarget(podLabels map[string]string) target {
	t := target{kind: "Gateway", byPodLabels: true}
	others := labels.Set{}
	for key, value := range podLabels {
		if key == "gateway.networking.k8s.io/gateway-name" || key == "istio.io/gateway-name" {
			t.name = value
		} else {
			others[key] = value
		}
	}
	if t.name == "" {
		t.selector = labels.SelectorFromValidatedSet(others)
	}
	return t
}

// Subject is a route, or a listener of a Gateway or a ListenerSet.
type Subject struct {
	Kind   string
	Object metav1.Object
	// PodLabels has the labels of a Gateway's pods; see [PodLabels].
	PodLabels map[string]string
	// Section is the name of a listener. If it is empty, a policy for any section counts.
	Section string
	// OnlySection leaves out the policies for all sections.
	OnlySection bool
	// GatewayNamespace is the namespace of the Gateway that serves the subject.
	GatewayNamespace string
}

func (p *Policy) covers(s Subject) bool {
	local := p.meshWide || p.namespace == s.Object.GetNamespace()
	return slices.ContainsFunc(p.targets, func(t target) bool {
		reachesNamespace := local || t.anyNamespace
		return reachesNamespace && t.selects(s)
	})
}

// selects reports whether a subject fits the target. A field that is not set fits every subject. A subject without a section
// fits the target of any section, because a protection that is missed would publish the application.
func (t target) selects(s Subject) bool {
	switch {
	case t.kind != "" && t.kind != s.Kind:
		return false
	case t.name != "" && t.name != s.Object.GetName():
		return false
	case s.OnlySection && t.section == "":
		return false
	case t.section != "" && s.Section != "" && t.section != s.Section:
		return false
	case t.selector == nil:
		return true
	case t.byPodLabels && t.selector.Matches(labels.Set(s.PodLabels)):
		return true
	}
	return t.selector.Matches(labels.Set(s.Object.GetLabels()))
}

// PodLabels returns the labels that a Gateway with some content gives to its pods.
func PodLabels(gateway metav1.Object, content map[string]any) map[string]string {
	infrastructure, _, _ := unstructured.NestedStringMap(content, "spec", "infrastructure", "labels") // the schema checks the type
	return labels.Merge(gateway.GetLabels(), infrastructure)
}

// Set has policies by their namespaces, so that no namespace can close or slow the routes of another.
type Set map[string][]*Policy

// Add adds a policy, which may be nil.
func (s Set) Add(p *Policy) {
	if p != nil {
		s[p.namespace] = append(s[p.namespace], p)
	}
}

// Of returns the Name of a policy that protects a subject, or "".
func (s Set) Of(subject Subject) (name string) {
	own := subject.Object.GetNamespace()
	for _, namespace := range [...]string{own, subject.GatewayNamespace, istioRoot} {
		for _, p := range s[namespace] {
			// A policy closes routes, so an unrelated namespace must not be able to apply one.
			entitled := p.meshWide || namespace == own || namespace == subject.GatewayNamespace
			sortsFirst := name == "" || p.Name < name // the result must not depend on the order of the objects
			if entitled && sortsFirst && p.covers(subject) {
				name = p.Name
			}
		}
	}
	return name
}

// Parameters lists the kinds by which other implementations configure their proxies' pods and Services. Resource is as in api.Key.
var Parameters = []struct{ Group, Kind, Resource string }{
	{"gateway.envoyproxy.io", "EnvoyProxy", "envoyproxies.gateway.envoyproxy.io"},
	{"gateway.kgateway.dev", "GatewayParameters", "gatewayparameters.gateway.kgateway.dev"},
	{"agentgateway.dev", "AgentgatewayParameters", "agentgatewayparameters.agentgateway.dev"},
	{"cilium.io", "CiliumGatewayClassConfig", "ciliumgatewayclassconfigs.cilium.io"},
	{"gateway.nginx.org", "NginxProxy", "nginxproxies.gateway.nginx.org"},
}

// LimitsClients reports whether parameters, which may also be the data of Istio's ConfigMap, admit only some clients to the
// Gateway's Service.
func LimitsClients(parameters any) bool {
	data, err := json.Marshal(parameters)
	return err != nil || sourceRanges.Match(data)
}

var sourceRanges = regexp.MustCompile(`(?i)source-?ranges\b`)
