// Package ingresses compiles Ingresses, the Gateways and routes that package gateways has resolved, and the Services and
// Secrets that they name, into the configuration of ingressd.
// The result depends only on the objects, so all members compute the same.
package ingresses

import (
	"cmp"
	"slices"
	"strconv"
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
	// Connections has the ports of pods that ingressd must reach.
	Connections []Connection

	// Gateways has the Gateways that need a Service, the oldest first. It is empty if the setting ingress is false.
	Gateways []gateways.Gateway
	// Entrances divides Served, and has the default entrance first. It is empty if the setting ingress is false.
	Entrances []Entrance
	// Attachments has an entry for each route and each of Wherry's Gateways that the route names.
	Attachments []gateways.Attachment
	// Statuses returns the statuses of the Gateway API's objects that must be written. It is never nil.
	Statuses func() []gateways.Status
}

// Compiler keeps the parsed Ingresses and Secrets of its last call. The zero value is ready; it is not for concurrent use.
type Compiler struct {
	resolver           gateways.Resolver
	ingresses          memo.Table[*ingress] // also of routes
	keyPairs           memo.Table[keyPair]
	authFiles, authMap memo.Table[passwords]
	services           memo.Table[*serviceOptions]
	guards             memo.Table[guardSpecs]
}

// Compile returns what ingressd must serve, and what is wrong with the Ingresses, Gateways and routes.
func (c *Compiler) Compile(objects Objects) Result {
	defer func() {
		c.ingresses.Sweep()
		c.keyPairs.Sweep()
		c.authFiles.Sweep()
		c.authMap.Sweep()
		c.services.Sweep()
		c.guards.Sweep()
	}()
	set := settings.Read(objects)
	in := inputs{objects: objects, settings: set.Ingress, classes: ownOf(objects.Classes())}
	out := Result{Owners: &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: OwnersKey.Namespace, Name: OwnersKey.Name}}}
	if record, ok := objects.Lookup(OwnersKey).(*corev1.ConfigMap); ok {
		out.Owners.Data = record.Data
	}
	secrets := c.secrets(objects)
	in.model = c.resolver.Resolve(objects, gateways.Environment{Enabled: in.settings.Enabled, Owners: out.Owners.Data,
		SharedAddresses:  set.LoadBalancer != settings.LoadBalancerNone && set.LoadBalancerAddresses == "",
		AddressedClasses: slices.DeleteFunc(slices.Clone(in.classes), func(c *networkingv1.IngressClass) bool { return !hasAddress(c) }),
		KeyPairFault:     func(key api.Key) string { return secrets.keyPair(key.Namespace, key.Name, routing.AnyHost).fault }})
	out.Statuses = in.model.Statuses
	if !in.settings.Enabled {
		return out // the hosts keep their owners
	}
	out.Served, in.unserved = splitByClass(objects)
	in.ingresses = c.readIngresses(out.Served, in.classes)
	in.routes = c.readRoutes(in.model)
	b, record := c.buildWithinLimits(in, out.Owners.Data)
	out.Owners.Data = record
	out.Config = b.config
	out.Problems = b.sortedProblems()
	out.Connections = b.connections.list
	out.Attachments = b.gateways.attachments
	for _, g := range in.model.AllGateways() {
		if g.NeedsService {
			out.Gateways = append(out.Gateways, g.Gateway)
		}
	}
	for _, e := range b.in.entrances {
		out.Entrances = append(out.Entrances, e.Entrance)
	}
	return out
}

func (c *Compiler) secrets(objects Objects) secretReader {
	return secretReader{objects: objects, keyPairs: &c.keyPairs}
}

func (c *Compiler) readIngresses(served []*networkingv1.Ingress, classes ownClasses) []*ingress {
	list := make([]*ingress, len(served))
	withRegexps := regexpHostsOf(served)
	protecting := slices.DeleteFunc(slices.Clone(classes), func(class *networkingv1.IngressClass) bool { return !limitsClients(class) })
	for i, ing := range served {
		hosts := withRegexps.of(ing)
		classProtects := slices.Contains(protecting, classes.of(ing))
		variant := strconv.FormatBool(classProtects) + strings.Join(hosts, ",")
		list[i] = c.ingresses.GetVariant(ing, variant, func() *ingress { return parse(ing, hosts, classProtects) })
	}
	return list
}

// buildWithinLimits takes the old record of owners, and returns the filled build and the new record. If the cluster's limit is
// exceeded, it builds again with a lower limit for the largest namespaces. A second repetition is rare.
func (c *Compiler) buildWithinLimits(in inputs, old map[string]string) (*build, map[string]string) {
	limit := maxSize
	for {
		b := c.newBuild(in, limit)
		record := b.fill(old)
		share, fit := fairShare(b.budget.sizes, maxClusterSize)
		if fit {
			return b, record
		}
		limit = min(share, limit*7/8)
	}
}

// splitByClass returns the Ingresses of Wherry's classes, the oldest first, and the remaining Ingresses.
func splitByClass(objects Objects) (served, unserved []*networkingv1.Ingress) {
	classes := objects.Classes()
	for _, ing := range objects.Ingresses() {
		if Ours(ing, classes) {
			served = append(served, ing)
		} else {
			unserved = append(unserved, ing)
		}
	}
	slices.SortFunc(served, func(a, b *networkingv1.Ingress) int {
		if order := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); order != 0 {
			return order
		}
		return byName(a, b)
	})
	return served, unserved
}

func byName(a, b metav1.Object) int {
	return cmp.Or(strings.Compare(a.GetNamespace(), b.GetNamespace()), strings.Compare(a.GetName(), b.GetName()))
}
