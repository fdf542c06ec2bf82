package gateways

import (
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

// The kinds that routes attach to.
const (
	kindGateway = "Gateway"
	kindSet     = "ListenerSet"
)

// routeKinds lists the kinds of routes.
var routeKinds = []struct{ kind, resource string }{
	{routes.HTTP, HTTPRoutes}, {routes.GRPC, GRPCRoutes}, {routes.TLS, TLSRoutes}, {routes.TCP, TCPRoutes}, {routes.UDP, UDPRoutes},
}

// Resources returns the custom resources that Resolve may read: those of the Gateway API, and other implementations' policies.
func Resources() []string {
	list := []string{Classes, Gateways, ListenerSets, ReferenceGrants, BackendTLSPolicies}
	for _, k := range routeKinds {
		list = append(list, k.resource)
	}
	for _, k := range protections.Kinds {
		list = append(list, k.Resource)
	}
	for _, k := range protections.Parameters {
		list = append(list, k.Resource)
	}
	return list
}

// RouteKind returns the kind of a resource's objects if they are routes, and otherwise "".
func RouteKind(resource string) string {
	for _, k := range routeKinds {
		if k.resource == resource {
			return k.kind
		}
	}
	return ""
}

// Objects is what Resolve reads.
type Objects interface {
	// Custom returns the objects of one of the Resources.
	Custom(resource string) []*api.Dynamic
	// Lookup returns nil if an object is missing.
	Lookup(api.Key) api.Object
}

// Environment is what Resolve needs besides the objects.
type Environment struct {
	// Enabled is the setting ingress.
	Enabled bool
	// SharedAddresses means that Gateways use the nodes' addresses, whose ports they share with Services and programs.
	SharedAddresses bool
	// Owners has the recorded namespace of each exact host name.
	Owners map[string]string
	// AddressedClasses has the IngressClasses that have an address of their own.
	AddressedClasses []*networkingv1.IngressClass
	// KeyPairFault returns "" if a Secret has a certificate and its key. Otherwise it continues a sentence that begins
	// with the Secret.
	KeyPairFault func(secret api.Key) string
}

// Model has the objects of Wherry's classes, validated and linked. Its user completes the outcome of each Route, and then
// asks for the Statuses.
type Model struct {
	// Gateways and Routes are sorted by age, the oldest first. Routes includes those of other controllers.
	Gateways []*Resolved
	Routes   []*Route
	Problems []Problem
	// OfClasses has a Gateway for each of the AddressedClasses.
	OfClasses []*Resolved

	cache       *Resolver
	objects     Objects
	env         Environment
	ready       bool // whether any ingressd is ready
	sets        []*parent
	parents     map[api.Key]*parent // nil for the Gateways of other controllers, and for their ListenerSets
	protections protections.Set

	problems   problemLog
	classes    classSet
	references references
	policies   policySet
}

// Resolver keeps the parsed objects of its last call. The zero value is ready; it is not for concurrent use.
type Resolver struct {
	gatewaySpecs memo.Table[*decoded[gatewayv1.GatewaySpec]]
	setSpecs     memo.Table[*decoded[gatewayv1.ListenerSetSpec]]
	grantSpecs   memo.Table[*decoded[gatewayv1.ReferenceGrantSpec]]
	policySpecs  memo.Table[*decoded[gatewayv1.BackendTLSPolicySpec]]
	routeSpecs   memo.Table[*routes.Spec]
	statusChecks memo.Table[*statusCheck]
	foreign      memo.Table[*protections.Policy]
	bundles      memo.Table[bundle]
}

// decoded is a spec, which is incomplete if err is set.
type decoded[T any] struct {
	spec T
	err  error
}

func specOf[T any](table *memo.Table[*decoded[T]], obj *api.Dynamic) *decoded[T] {
	return table.GetForSpec(obj, func() *decoded[T] {
		d := &decoded[T]{}
		d.err = routes.Decode(obj.Content["spec"], &d.spec)
		return d
	})
}

// Resolve reads the objects of the Gateway API.
func (r *Resolver) Resolve(objects Objects, env Environment) *Model {
	defer func() {
		r.gatewaySpecs.Sweep()
		r.setSpecs.Sweep()
		r.grantSpecs.Sweep()
		r.policySpecs.Sweep()
		r.routeSpecs.Sweep()
		r.statusChecks.Sweep()
		r.foreign.Sweep()
		r.bundles.Sweep()
	}()
	m := &Model{cache: r, objects: objects, env: env, parents: map[api.Key]*parent{}}
	m.problems = problemLog{reported: map[api.Object][]routes.Fault{}}
	m.references = references{objects: objects, env: env, specs: &r.grantSpecs, bundles: &r.bundles}
	m.policies = policySet{objects: objects, specs: &r.policySpecs, references: &m.references, problems: &m.problems}
	m.classes.read(objects, &m.problems)
	m.readRoutes()
	if m.classes.hasOwn() {
		m.references.readGrants()
		m.readProtections()
		m.readGateways()
		m.readSets()
	}
	m.readIngressClasses()
	m.readServices()
	m.policies.read(len(m.Gateways) > 0)
	m.attachRoutes()
	m.policies.link(m.Gateways, m.Routes)
	m.Problems = m.problems.list
	return m
}

// AllGateways returns Gateways and OfClasses.
func (m *Model) AllGateways() []*Resolved { return slices.Concat(m.Gateways, m.OfClasses) }

func (m *Model) readProtections() {
	m.protections = protections.Set{}
	for _, kind := range protections.Kinds {
		for _, obj := range m.objects.Custom(kind.Resource) {
			m.protections.Add(m.cache.foreign.GetForSpec(obj, func() *protections.Policy {
				return kind.Parse(obj.Namespace, obj.Name, obj.Content)
			}))
		}
	}
}

func (m *Model) ingressdReady() bool {
	ds, ok := m.objects.Lookup(api.Key{Resource: "daemonsets.apps", Namespace: routing.Namespace, Name: routing.Name}).(*appsv1.DaemonSet)
	return ok && ds.Status.NumberReady > 0
}

// oldestFirst returns the objects of a resource in the order of their precedence.
func oldestFirst(objects Objects, resource string) []*api.Dynamic {
	return slices.SortedFunc(slices.Values(objects.Custom(resource)), byAge)
}

func byAge(a, b *api.Dynamic) int {
	if order := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); order != 0 {
		return order
	}
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

func sourceOf(kind string, obj *api.Dynamic) routing.Source {
	return routing.Source{APIVersion: cmp.Or(obj.APIVersion, gatewayv1.GroupName+"/v1"), Kind: kind, Namespace: obj.Namespace,
		Name: obj.Name, UID: string(obj.UID)}
}

// or returns the value of an optional field, or its default.
func or[T ~string](field *T, otherwise string) string {
	if field == nil {
		return otherwise
	}
	return string(*field)
}
