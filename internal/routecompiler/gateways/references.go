package gateways

import (
	"cmp"
	"encoding/pem"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	bundleKey = "ca.crt"
	maxBundle = 256 << 10
)

// grantKey lets the objects of a kind and a namespace name an object of the core group. An empty name stands for all.
type grantKey struct{ fromKind, fromNamespace, kind, namespace, name string }

// references resolves the references to Services, Secrets and ConfigMaps, as far as the ReferenceGrants allow them.
type references struct {
	objects Objects
	env     Environment
	specs   *memo.Table[*decoded[gatewayv1.ReferenceGrantSpec]]
	bundles *memo.Table[bundle]
	grants  map[grantKey]bool
}

func (s *references) readGrants() {
	s.grants = map[grantKey]bool{}
	for _, obj := range s.objects.Custom(ReferenceGrants) {
		d := specOf(s.specs, obj)
		if d.err != nil { // an unknown field might narrow the grant
			continue
		}
		for _, from := range d.spec.From {
			for _, to := range d.spec.To {
				if from.Group == gatewayv1.GroupName && to.Group == "" {
					s.grants[grantKey{string(from.Kind), string(from.Namespace), string(to.Kind), obj.Namespace, or(to.Name, "")}] = true
				}
			}
		}
	}
}

// permit checks a reference. effect is a clause that says what happens without a grant.
func (s *references) permit(key grantKey, field, effect string) routes.Fault {
	all := key
	all.name = ""
	// Without a grant from the target's namespace, a tenant could publish another's Service or use another's key.
	if key.namespace == key.fromNamespace || s.grants[key] || s.grants[all] {
		return routes.Fault{}
	}
	return routes.Faultf(gatewayv1.RouteReasonRefNotPermitted, "%s: the %s %s/%s is in another namespace, so %s; have a "+
		"ReferenceGrant created there, from the kind %s in %s", field, key.kind, key.namespace, key.name, effect, key.fromKind,
		key.fromNamespace)
}

// Service checks a route's reference to a backend. effect is a clause that says what happens if it is invalid.
func (m *Model) Service(r *Route, ref gatewayv1.BackendObjectReference, effect string) (api.Key, routes.Fault) {
	return m.references.service(r, ref, effect)
}

func (s *references) service(r *Route, ref gatewayv1.BackendObjectReference, effect string) (api.Key, routes.Fault) {
	key := api.Key{Resource: "services", Namespace: or(ref.Namespace, r.Object.Namespace), Name: string(ref.Name)}
	var fault routes.Fault
	switch kind := or(ref.Kind, "Service"); {
	case or(ref.Group, "") != "" || kind != "Service":
		fault = routes.Faultf(gatewayv1.RouteReasonInvalidKind, "the backend %s is of the kind %s, so %s; name a Service", ref.Name,
			kind, effect)
	case ref.Port == nil:
		fault = routes.Faultf(gatewayv1.RouteReasonBackendNotFound, "the backend %s has no port, so %s; name one", ref.Name, effect)
	default:
		fault = s.permit(grantKey{r.Source.Kind, r.Object.Namespace, kind, key.Namespace, key.Name}, "backendRefs", effect)
	}
	return key, fault
}

// keyPair returns the key of a valid TLS Secret, or a fault.
func (s *references) keyPair(p *parent, ref gatewayv1.SecretObjectReference, reason, field, effect string) (api.Key, routes.Fault) {
	key := api.Key{Resource: "secrets", Namespace: or(ref.Namespace, p.object.Namespace), Name: string(ref.Name)}
	if or(ref.Group, "") != "" || or(ref.Kind, "Secret") != "Secret" {
		return api.Key{}, routes.Faultf(reason, "%s: %s is not a Secret, so %s; name a Secret", field, ref.Name, effect)
	}
	if f := s.permit(grantKey{p.kind, p.object.Namespace, "Secret", key.Namespace, key.Name}, field, effect); f.Exists() {
		return api.Key{}, f
	}
	if fault := s.env.KeyPairFault(key); fault != "" {
		return api.Key{}, routes.Faultf(reason, "%s: the Secret %s/%s %s, so %s; store a certificate and its key in the Secret",
			field, key.Namespace, key.Name, fault, effect)
	}
	return key, routes.Fault{}
}

// bundle has the certificates of a ConfigMap or a Secret, and nothing else of it. A fault continues a sentence that begins
// with the object.
type bundle struct{ pem, fault string }

func parseBundle(text []byte) bundle {
	if len(text) > maxBundle {
		return bundle{fault: fmt.Sprintf("has more than %d KiB in %s", maxBundle>>10, bundleKey)}
	}
	var out []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if _, err := certparse.Certificate(block.Bytes); err == nil {
			out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes})...)
		}
	}
	if len(out) == 0 {
		return bundle{fault: "has no certificate in " + bundleKey}
	}
	return bundle{pem: string(out)}
}

// authorities returns the certificates that an object of a kind trusts by a reference, or a fault. kindReason is the reason for
// a reference to an unknown kind.
func (s *references) authorities(
	kind string, from *api.Dynamic, ref gatewayv1.ObjectReference, kindReason, effect string,
) (string, routes.Fault) {
	const field = "caCertificateRefs"
	key := api.Key{Resource: strings.ToLower(string(ref.Kind)) + "s", Namespace: or(ref.Namespace, from.Namespace), Name: string(ref.Name)}
	holdsBundles := ref.Kind == "ConfigMap" || ref.Kind == "Secret"
	if ref.Group != "" || !holdsBundles {
		return "", routes.Faultf(kindReason, "%s: %s is of the kind %s, so %s; name a ConfigMap", field, ref.Name, ref.Kind, effect)
	}
	if f := s.permit(grantKey{kind, from.Namespace, string(ref.Kind), key.Namespace, key.Name}, field, effect); f.Exists() {
		return "", f
	}
	b := bundle{fault: "does not exist"}
	switch obj := s.objects.Lookup(key).(type) {
	case *corev1.ConfigMap:
		b = s.bundles.Get(obj, func() bundle { return parseBundle(append([]byte(obj.Data[bundleKey]), obj.BinaryData[bundleKey]...)) })
	case *corev1.Secret:
		b = s.bundles.Get(obj, func() bundle { return parseBundle(obj.Data[bundleKey]) })
	}
	if b.fault != "" {
		return "", routes.Faultf(gatewayv1.ListenerReasonInvalidCACertificateRef, "%s: the %s %s/%s %s, so %s; store the CA's "+
			"certificate under %s", field, ref.Kind, key.Namespace, key.Name, b.fault, effect, bundleKey)
	}
	return b.pem, routes.Fault{}
}

// frontendValidation returns what the Gateway demands of the clients of a port, or nil.
func (g *Resolved) frontendValidation(port int32) *gatewayv1.FrontendTLSValidation {
	if g.Spec.TLS == nil || g.Spec.TLS.Frontend == nil {
		return nil
	}
	for _, p := range g.Spec.TLS.Frontend.PerPort {
		if p.Port == port {
			return p.TLS.Validation
		}
	}
	return g.Spec.TLS.Frontend.Default.Validation
}

// validateClients applies the Gateway's demand for client certificates to an HTTPS listener and its socket.
func (s *references) validateClients(l *Listener) {
	spec := l.Gateway.frontendValidation(l.port)
	if spec == nil {
		return
	}
	var valid []string
	var unresolved routes.Fault
	for _, ref := range spec.CACertificateRefs {
		text, fault := s.authorities(kindGateway, l.Gateway.Object, ref, string(gatewayv1.ListenerReasonInvalidCACertificateKind),
			"the clients of that CA are refused")
		unresolved = cmp.Or(unresolved, fault)
		if !fault.Exists() {
			valid = append(valid, text)
		}
	}
	l.unresolved = cmp.Or(l.unresolved, unresolved)
	if len(valid) == 0 {
		refuse(l, gatewayv1.ListenerReasonNoValidCACertificate, "no CA for client certificates is valid",
			"correct the Gateway's spec.tls.frontend")
	}
	if l.Socket.Validation == nil {
		optional := spec.Mode == gatewayv1.AllowInsecureFallback
		l.Socket.Validation = &routing.ClientValidation{CAs: strings.Join(valid, ""), Optional: optional}
	}
}
