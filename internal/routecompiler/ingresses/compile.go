// Package ingresses compiles Ingresses, the Gateways and routes that package gateways has resolved, and the Services and
// Secrets that they name, into the configuration of ingressd.
// The result depends only on the objects, so all members and the command line compute the same.
package ingresses

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// Objects is what Compile reads. Callers may record the look-ups, to learn what the result depends on.
type Objects interface {
	Ingresses() []*networkingv1.Ingress
	Classes() []*networkingv1.IngressClass
	// Custom returns the objects of a custom resource in all namespaces, or nil if the resource is not defined.
	Custom(resource string) []*api.Dynamic
	// Lookup returns a Service, a Secret, a ConfigMap, a Namespace, ingressd's DaemonSet or a CustomResourceDefinition, or nil
	// if the object is missing.
	Lookup(api.Key) api.Object
	Slices(namespace, service string) []*discoveryv1.EndpointSlice
	Policies(namespace string) []*networkingv1.NetworkPolicy
}

// Result is what Compile returns. It shares memory with other Results, and must not be modified.
type Result struct {
	Config routing.Config
	// Served has the Ingresses of Wherry's classes, the oldest first. It is empty if the setting ingress is false.
	Served []*networkingv1.Ingress
	// Owners has the name and the data that the record must get; Config already follows it. Write it before any status:
	// until a host is recorded, the lowest resourceVersion decides who named it first.
	Owners *corev1.ConfigMap
	// Problems is sorted by namespace, name, reason and message.
	Problems []Problem

	// Gateways has the Gateways that need a Service, the oldest first. It is empty if the setting ingress is false.
	Gateways []gateways.Gateway
	// IngressGateway is the element of Gateways that the setting ingress-gateway names, or nil. While the setting is not
	// empty, ingressd's own Service must not exist.
	IngressGateway *gateways.Gateway
	// Attachments has an entry for each route and each of Wherry's Gateways that the route names.
	Attachments []gateways.Attachment
	// Statuses returns the statuses of the Gateway API's objects that must be written. It is never nil.
	Statuses func() []gateways.Status
}

// Problem is a part of an object that is not served as written. Message says what is served instead, and the remedy.
type Problem struct {
	// Object is an Ingress, or an *api.Dynamic of the Gateway API.
	Object          api.Object
	Reason, Message string
	// Outage means that requests fail because of the problem.
	Outage bool
}

// ReasonUnsupported is the reason of a Problem with an annotation that Wherry does not implement.
const ReasonUnsupported = "UnsupportedAnnotation"

// The reasons of Problems that have remedies of their own.
const (
	// ReasonHost means that a host belongs to another namespace.
	ReasonHost = "HostNotOwned"
	// ReasonCanaryAlone means that a canary has no main Ingress.
	ReasonCanaryAlone = "CanaryWithoutMain"
	// ReasonCanaryPromoted means that the main Ingress has the canary's backend.
	ReasonCanaryPromoted = "CanaryPromoted"
	// ReasonCanaryDown means that a canary's Service has no ready endpoints.
	ReasonCanaryDown = "CanaryWithoutEndpoints"
	// ReasonHostShared means that the routes of two namespaces are merged on one host.
	ReasonHostShared = "HostShared"
	// ReasonGatewayMissing is for an Ingress that the Gateway of the setting ingress-gateway does not serve.
	ReasonGatewayMissing = "IngressGatewayMissing"
)

// The other reasons of Problems.
const (
	reasonInvalid     = "InvalidAnnotation"
	reasonPath        = "InvalidPath"
	reasonConflict    = "PathConflict"
	reasonLimit       = gateways.ReasonLimit
	reasonPolicy      = "UnsupportedPolicy"
	reasonBackend     = "InvalidBackend"
	reasonAuth        = "InvalidAuthSecret"
	reasonAuthServer  = "AuthServerNotShared"
	reasonCanary      = "CanaryIgnored"
	reasonCertificate = "CertificateNotUsed"
)

// maxProblems limits the Warnings of one Ingress, and also its Problems that depend on other objects.
const maxProblems = 20

// Compiler keeps the parsed Ingresses and Secrets of its last call. The zero value is ready; it is not for concurrent use.
type Compiler struct {
	// Unreadable, if set, reports whether Lookup has returned nil because the user may not read a Secret. Compile then
	// assumes that the Secret is valid, and leaves its contents empty.
	Unreadable func(api.Key) bool

	resolver           gateways.Resolver
	ingresses          memo.Table[*ingress] // also of routes
	keyPairs           memo.Table[keyPair]
	authFiles, authMap memo.Table[passwords]
	services           memo.Table[*serviceOptions]
}

// build is the state of one call of Compile.
type build struct {
	*Compiler
	objects  Objects
	settings settings.Ingress
	config   routing.Config
	hosts    map[string]*host
	backends map[backendRef]backend
	sizes    map[string]int // by namespace
	limit    int            // of each size
	problems map[*ingress]findings

	model  *gateways.Model
	routes []*route // the oldest first
	// listenerProblems has the Problems of Gateways and ListenerSets that depend on the limit.
	listenerProblems []Problem
	attachments      []gateways.Attachment
}

// Compile returns what ingressd must serve, and what is wrong with the Ingresses, Gateways and routes.
func (c *Compiler) Compile(objects Objects) Result {
	defer func() {
		c.ingresses.Sweep()
		c.keyPairs.Sweep()
		c.authFiles.Sweep()
		c.authMap.Sweep()
		c.services.Sweep()
	}()
	b := &build{Compiler: c, objects: objects, settings: settings.Read(objects).Ingress}
	out := Result{Owners: &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: OwnersKey.Namespace, Name: OwnersKey.Name}}}
	b.model = c.resolver.Resolve(objects, gateways.Environment{Enabled: b.settings.Enabled, Unreadable: c.Unreadable,
		KeyPairFault: func(key api.Key) string { return b.keyPair(key.Namespace, key.Name, routing.AnyHost).fault }})
	out.Statuses = b.model.Statuses
	if record, ok := objects.Lookup(OwnersKey).(*corev1.ConfigMap); ok {
		out.Owners.Data = record.Data
	}
	if !b.settings.Enabled {
		return out // the hosts keep their owners
	}
	out.Served = served(objects)
	list := make([]*ingress, len(out.Served))
	withRegexps := regexpHostsOf(out.Served)
	for i, ing := range out.Served {
		hosts := withRegexps.of(ing)
		list[i] = c.ingresses.GetVariant(ing, strings.Join(hosts, ","), func() *ingress { return parse(ing, hosts) })
	}
	b.readRoutes()
	// If the cluster's limit is exceeded, the largest namespaces get a lower limit. A second repetition is rare.
	old := out.Owners.Data
	for b.limit = maxSize; ; {
		out.Owners.Data = b.fill(list, old)
		share, fit := fairShare(b.sizes, maxClusterSize)
		if fit {
			break
		}
		b.limit = min(share, b.limit*7/8)
	}
	out.Config = b.config
	out.Problems = b.sortedProblems(list)
	out.Attachments = b.attachments
	for _, g := range b.model.Gateways {
		if g.NeedsService {
			out.Gateways = append(out.Gateways, g.Gateway)
		}
	}
	if g := b.ingressGateway(); g != nil {
		out.IngressGateway = &g.Gateway
	}
	return out
}

// fill builds the Config anew. It takes the old record of owners, and returns the new record.
func (b *build) fill(list []*ingress, old map[string]string) map[string]string {
	n := len(list) + len(b.routes)
	b.hosts = make(map[string]*host, n)
	b.backends = make(map[backendRef]backend, n)
	b.sizes = map[string]int{}
	b.problems = map[*ingress]findings{}
	b.config = routing.Config{Options: b.options(), Hosts: make(map[string]*routing.Host, n),
		Backends: make(map[string]*routing.Backend, n), KeyPairs: make(map[string]*routing.KeyPair, b.keyPairs.Len())}
	claimants := slices.Clip(list)
	for _, r := range b.routes {
		claimants = append(claimants, r.ingress)
	}
	record := b.assignHosts(claimants, old)
	b.addRoutes(list)
	b.addGateways(list)
	return record
}

// served returns the Ingresses of Wherry's classes, the oldest first.
func served(objects Objects) []*networkingv1.Ingress {
	classes := objects.Classes()
	list := slices.DeleteFunc(slices.Clone(objects.Ingresses()), func(ing *networkingv1.Ingress) bool { return !Ours(ing, classes) })
	slices.SortFunc(list, func(a, b *networkingv1.Ingress) int {
		if order := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); order != 0 {
			return order
		}
		return byName(a, b)
	})
	return list
}

func byName(a, b metav1.Object) int {
	return cmp.Or(strings.Compare(a.GetNamespace(), b.GetNamespace()), strings.Compare(a.GetName(), b.GetName()))
}

func (b *build) options() routing.Options {
	s := b.settings
	o := routing.Options{TrustedProxies: s.TrustedProxies.Prefixes(), Zone: s.Zone, CADomains: s.CADomains,
		ACME: routing.ACME{Server: s.ACMEServer, Email: s.ACMEEmail, RootCAs: s.ACMERootCAs, WeeklyLimit: int(s.ACMEWeeklyLimit)}}
	secret, unreadable := b.secret(routing.Namespace, routing.DNSProviderSecret)
	if unreadable || secret != nil && len(secret.Data) > 0 {
		o.ACME.DNS = map[string]string{}
	}
	if secret != nil {
		for key, value := range secret.Data {
			o.ACME.DNS[key] = string(value)
		}
	}
	if ca, _ := b.secret(routing.Namespace, routing.CASecret); ca != nil {
		o.CAVersion = ca.ResourceVersion
	}
	if s.Gateway != "" {
		if g := b.ingressGateway(); g != nil {
			o.Addresses = g.Assigned
		}
	} else if svc := b.service(routing.Namespace, routing.Name); svc != nil {
		for _, in := range svc.Status.LoadBalancer.Ingress {
			if a, err := netip.ParseAddr(in.IP); err == nil {
				o.Addresses = append(o.Addresses, a)
			}
		}
		slices.SortFunc(o.Addresses, netip.Addr.Compare)
	}
	return o
}

// finding is a Problem without its Ingress.
type finding struct {
	reason, message string
	outage          bool
}

type findings []finding

func (l *findings) add(reason, format string, args ...any) {
	l.record(reason, false, format, args...)
}

func (l *findings) record(reason string, outage bool, format string, args ...any) {
	if len(*l) >= maxProblems {
		return
	}
	if f := (finding{reason, fmt.Sprintf(format, args...), outage}); !slices.Contains(*l, f) {
		*l = append(*l, f)
	}
}

// outage records a problem because of which requests are answered with 503.
func (b *build) outage(in *ingress, reason, format string, args ...any) {
	list := b.problems[in]
	list.record(reason, true, format, args...)
	b.problems[in] = list
}

func (b *build) problem(in *ingress, reason, format string, args ...any) {
	list := b.problems[in]
	list.add(reason, format, args...)
	b.problems[in] = list
}

func (b *build) sortedProblems(list []*ingress) (out []Problem) {
	for _, in := range list {
		for _, f := range slices.Concat(in.findings, b.problems[in]) {
			out = append(out, Problem{in.Ingress, f.reason, f.message, f.outage})
		}
	}
	for _, r := range b.routes {
		if len(r.Parents) == 0 { // another controller serves it
			continue
		}
		for _, f := range slices.Concat(r.findings, b.problems[r.ingress]) {
			out = append(out, Problem{r.Object, f.reason, f.message, f.outage})
		}
	}
	for _, p := range b.model.Problems {
		out = append(out, Problem{p.Object, p.Reason, p.Message, p.Outage})
	}
	out = append(out, b.listenerProblems...)
	slices.SortStableFunc(out, func(a, b Problem) int {
		return cmp.Or(byName(a.Object, b.Object), strings.Compare(a.Reason, b.Reason), strings.Compare(a.Message, b.Message))
	})
	return out
}
