package routelist

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// listing makes the answer for one caller.
type listing struct {
	namespace string // that the caller asks for; empty for all
	mayRead   func(api.Key) bool
	snap      *store.Snapshot
	compiled  ingresses.Result

	// issued has ACME's certificates by name. It is nil if the caller may not read them.
	issued map[string]*x509.Certificate
	// leaves has the certificates of the key pairs that have been parsed.
	leaves map[string]*x509.Certificate
}

// all returns the entries of all pages.
func (l *listing) all() (*wherryv1.ListRoutesResponse, error) {
	if err := l.readCertificates(); err != nil {
		return nil, err
	}
	objects, err := l.readObjects()
	if err != nil {
		return nil, err
	}
	return &wherryv1.ListRoutesResponse{
		Routes:   append(l.ingressRoutes(), l.listenerRoutes()...),
		Gateways: l.gateways(),
		Problems: l.problems(objects),
		Warnings: l.warnings(objects),
	}, nil
}

func (l *listing) mayList(resource, namespace string) bool {
	return l.mayRead(api.Key{Resource: resource, Namespace: namespace})
}

func (l *listing) asksFor(namespace string) bool {
	return l.namespace == metav1.NamespaceAll || namespace == l.namespace
}

// shows reports whether the objects of a resource in a namespace get entries.
func (l *listing) shows(resource, namespace string) bool {
	return l.asksFor(namespace) && l.mayList(resource, namespace)
}

// gateways returns the Gateways that are in the namespace, or that a route of the namespace names.
func (l *listing) gateways() (list []*wherryv1.Gateway) {
	named := map[api.Key]bool{}
	for _, a := range l.compiled.Attachments {
		if l.shows(routeResource(a.Route.Kind), a.Route.Namespace) {
			named[a.Gateway] = true
		}
	}
	for _, g := range l.compiled.Gateways {
		if g.Class != nil {
			continue
		}
		key := gatewayKey(g.Namespace, g.Name)
		readableParent := named[key] && l.mayRead(key)
		if !readableParent && !l.shows(gateways.Gateways, g.Namespace) {
			continue
		}
		out := &wherryv1.Gateway{Source: subject("Gateway", g.Namespace, g.Name), Ports: g.Ports}
		// The Gateway's status repeats the addresses of its Service.
		service := api.Key{Resource: "services", Namespace: routing.Namespace, Name: gateways.ServiceName(g.Gateway)}
		if svc, ok := l.snap.Lookup(service).(*corev1.Service); ok {
			for _, in := range svc.Status.LoadBalancer.Ingress {
				out.Addresses = append(out.Addresses, in.IP)
			}
		}
		list = append(list, out)
	}
	slices.SortFunc(list, func(a, b *wherryv1.Gateway) int {
		return cmp.Or(cmp.Compare(a.Source.Namespace, b.Source.Namespace), cmp.Compare(a.Source.Name, b.Source.Name))
	})
	return list
}

func gatewayKey(namespace, name string) api.Key {
	return api.Key{Resource: gateways.Gateways, Namespace: namespace, Name: name}
}

// routeResource returns the resource of a kind of route, such as HTTPRoute.
func routeResource(kind string) string {
	return strings.ToLower(kind) + "s." + gatewayv1.GroupName
}

func subject(kind, namespace, name string) *wherryv1.Subject {
	return &wherryv1.Subject{Kind: kind, Namespace: namespace, Name: name}
}

func subjectOf(s routing.Source) *wherryv1.Subject { return subject(s.Kind, s.Namespace, s.Name) }

// valid returns a tenant's free text in UTF-8. Protobuf refuses other strings, so one object could fail everybody's list.
func valid(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
