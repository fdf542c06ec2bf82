package gateways

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxAncestors is the definition's limit.
const maxAncestors = 16

// policyTarget is a port of a Service. An empty port stands for all.
type policyTarget struct{ namespace, service, port string }

// BackendPolicy is a BackendTLSPolicy.
type BackendPolicy struct {
	Object *api.Dynamic

	tls       routing.BackendTLS // without CAs
	bundles   []string
	services  []policyTarget // without ports
	ancestors []*Resolved
	// refusal and unresolved fail the connections. misplaced only means that a target is not the policy's.
	refusal, unresolved, misplaced routes.Fault
}

// Valid reports whether connections can be verified. Otherwise, they must fail.
func (p *BackendPolicy) Valid() bool { return !p.refusal.Exists() && !p.unresolved.Exists() }

// Size returns an upper bound of the JSON of TLS.
func (p *BackendPolicy) Size() int {
	size := 1024
	for _, text := range slices.Concat(p.bundles, p.tls.DNSNames, p.tls.URIs, p.tls.ClientKeyPairs) {
		size += len(text) + len(text)/8 + 1024
	}
	return size
}

// TLS returns how the endpoints are verified.
func (p *BackendPolicy) TLS() *routing.BackendTLS {
	tls := p.tls
	tls.CAs = strings.Join(p.bundles, "")
	return &tls
}

// PolicyFor returns the policy for the named port of a Service, or nil.
func (m *Model) PolicyFor(service api.Key, port string) *BackendPolicy {
	return cmp.Or(m.policies.byTarget[policyTarget{service.Namespace, service.Name, port}],
		m.policies.byTarget[policyTarget{service.Namespace, service.Name, ""}])
}

// policySet has the BackendTLSPolicies.
type policySet struct {
	objects    Objects
	specs      *memo.Table[*decoded[gatewayv1.BackendTLSPolicySpec]]
	references *references
	problems   *problemLog

	all      []*BackendPolicy // the oldest first
	byTarget map[policyTarget]*BackendPolicy
}

// read parses the policies only if Wherry has a Gateway. Otherwise, only their old statuses are of interest.
func (s *policySet) read(hasGateways bool) {
	s.byTarget = map[policyTarget]*BackendPolicy{}
	for _, obj := range oldestFirst(s.objects, BackendTLSPolicies) {
		p := &BackendPolicy{Object: obj}
		s.all = append(s.all, p)
		if !hasGateways {
			continue
		}
		d := specOf(s.specs, obj)
		p.refusal = cmp.Or(notUnderstood(gatewayv1.PolicyReasonInvalid, d.err), s.readValidation(p, d.spec.Validation))
		for _, ref := range d.spec.TargetRefs {
			isCore := ref.Group == "" || ref.Group == "core" // ignoring the frequent misspelling would send plain text to the backend
			if isCore && ref.Kind == "Service" {
				s.addTarget(p, policyTarget{obj.Namespace, string(ref.Name), or(ref.SectionName, "")})
			}
		}
	}
}

func (s *policySet) addTarget(p *BackendPolicy, t policyTarget) {
	p.services = append(p.services, policyTarget{t.namespace, t.service, ""})
	if older := s.byTarget[t]; older == nil {
		s.byTarget[t] = p
	} else if older != p {
		p.misplaced = routes.Faultf(gatewayv1.PolicyReasonConflicted, "the older policy %s has the target %s too, and is applied "+
			"instead; remove one of them", older.Object.Name, t.service)
	}
	if t.port == "" {
		return
	}
	svc, ok := s.objects.Lookup(api.Key{Resource: "services", Namespace: t.namespace, Name: t.service}).(*corev1.Service)
	if ok && !slices.ContainsFunc(svc.Spec.Ports, func(port corev1.ServicePort) bool { return port.Name == t.port }) {
		p.misplaced = routes.Faultf(gatewayv1.PolicyReasonTargetNotFound, "the Service %s has no port named %s, so the policy is "+
			"not applied to it; correct sectionName", t.service, t.port)
	}
}

func (s *policySet) readValidation(p *BackendPolicy, v gatewayv1.BackendTLSPolicyValidation) routes.Fault {
	const effect = "the requests for the policy's Services answer 500"
	p.tls.ServerName = string(v.Hostname)
	p.tls.SystemCAs = or(v.WellKnownCACertificates, "") == string(gatewayv1.WellKnownCACertificatesSystem)
	for _, ref := range v.CACertificateRefs {
		local := gatewayv1.ObjectReference{Group: ref.Group, Kind: ref.Kind, Name: ref.Name}
		text, fault := s.references.authorities("BackendTLSPolicy", p.Object, local, string(gatewayv1.BackendTLSPolicyReasonInvalidKind),
			effect)
		p.unresolved = cmp.Or(p.unresolved, fault)
		if !fault.Exists() {
			p.bundles = append(p.bundles, text)
		}
	}
	for _, name := range v.SubjectAltNames {
		switch name.Type {
		case gatewayv1.HostnameSubjectAltNameType:
			p.tls.DNSNames = append(p.tls.DNSNames, string(name.Hostname))
		case gatewayv1.URISubjectAltNameType:
			p.tls.URIs = append(p.tls.URIs, string(name.URI))
		default:
			return routes.Faultf(gatewayv1.PolicyReasonInvalid, "subjectAltNames has an unknown type, so %s; use Hostname or URI", effect)
		}
	}
	switch {
	case v.Hostname == "" || p.tls.SystemCAs == (len(v.CACertificateRefs) > 0):
		return routes.Faultf(gatewayv1.PolicyReasonInvalid, "spec.validation is incomplete, so %s; set hostname, and either "+
			"caCertificateRefs or wellKnownCACertificates: System", effect)
	case !p.tls.SystemCAs && len(p.bundles) == 0:
		return routes.Faultf(gatewayv1.BackendTLSPolicyReasonNoValidCACertificate, "%s", p.unresolved.Message)
	}
	return routes.Fault{}
}

// link finds the Gateways that apply each policy. Only policies with such a Gateway concern Wherry.
func (s *policySet) link(gateways []*Resolved, list []*Route) {
	if len(s.byTarget) == 0 {
		return
	}
	type use struct {
		service policyTarget
		gateway *Resolved
	}
	used := map[use]bool{}
	for _, r := range list {
		if !slices.ContainsFunc(r.Parents, (*Parent).appliesPolicies) {
			continue
		}
		for _, ref := range r.Spec.References {
			key, fault := s.references.service(r, ref, "")
			for _, p := range r.Parents {
				if !fault.Exists() && p.appliesPolicies() {
					used[use{policyTarget{key.Namespace, key.Name, ""}, p.Gateway}] = true
				}
			}
		}
	}
	for _, p := range s.all {
		for _, g := range gateways {
			if slices.ContainsFunc(p.services, func(t policyTarget) bool { return used[use{t, g}] }) {
				p.ancestors = append(p.ancestors, g)
				s.grantClientCertificate(p, g)
			}
		}
		if len(p.ancestors) > 0 {
			s.problems.report(p.Object, cmp.Or(p.unresolved, p.refusal), true)
			s.problems.report(p.Object, p.misplaced, false)
		}
	}
}

// grantClientCertificate lets a policy's Services get the client certificate of a Gateway, if the policy's namespace may use
// that certificate. A Service's pods can relay the connection, so they can act as the Gateway towards every other backend.
func (s *policySet) grantClientCertificate(p *BackendPolicy, g *Resolved) {
	secret := g.BackendKeyPair
	if secret.Name == "" {
		return
	}
	if p.Object.Namespace != g.Namespace {
		grant := grantKey{"BackendTLSPolicy", p.Object.Namespace, "Secret", secret.Namespace, secret.Name}
		field := "spec.tls.backend of the Gateway " + g.Namespace + "/" + g.Name
		if fault := s.references.permit(grant, field, "the policy's Services get no client certificate"); fault.Exists() {
			s.problems.report(p.Object, fault, false)
			return
		}
	}
	if key := secret.Namespace + "/" + secret.Name; !slices.Contains(p.tls.ClientKeyPairs, key) {
		p.tls.ClientKeyPairs = append(p.tls.ClientKeyPairs, key)
	}
}

// appliesPolicies reports whether BackendTLSPolicies apply to the route on any listener of the parent. They do not apply where
// the client's bytes are forwarded as they are.
func (p *Parent) appliesPolicies() bool {
	return slices.ContainsFunc(p.Listeners, func(l *Listener) bool { return l.Protocol == routing.ListenerHTTP || l.EndsTLS() })
}

func (p *BackendPolicy) status(old gatewayv1.PolicyStatus) gatewayv1.PolicyStatus {
	status := gatewayv1.PolicyStatus{Ancestors: []gatewayv1.PolicyAncestorStatus{}}
	var own []gatewayv1.PolicyAncestorStatus
	for _, a := range old.Ancestors {
		if a.ControllerName == routing.GatewayController {
			own = append(own, a)
		} else {
			status.Ancestors = append(status.Ancestors, a)
		}
	}
	for _, g := range p.ancestors[:min(len(p.ancestors), max(maxAncestors-len(status.Ancestors), 0))] {
		ref := complete(gatewayv1.ParentReference{Name: gatewayv1.ObjectName(g.Name)}, g.Namespace)
		var before []metav1.Condition
		for _, a := range own {
			if sameParent(a.AncestorRef, ref, p.Object.Namespace) {
				before = a.Conditions
			}
		}
		status.Ancestors = append(status.Ancestors, gatewayv1.PolicyAncestorStatus{AncestorRef: ref,
			ControllerName: routing.GatewayController, Conditions: conditions(p.Object, before, []metav1.Condition{
				positive(gatewayv1.PolicyConditionAccepted, cmp.Or(p.refusal, p.misplaced)),
				positive(gatewayv1.BackendTLSPolicyConditionResolvedRefs, p.unresolved),
			})})
	}
	if sameEntries(status.Ancestors, old.Ancestors) {
		return old
	}
	return status
}
