// Package view compiles the Ingresses and Gateways in a snapshot of the store, and records which objects the result depends on.
package view

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
)

// The resources that are not read by name.
const (
	Ingresses = "ingresses.networking.k8s.io"
	Classes   = gateways.IngressClasses
	Slices    = "endpointslices.discovery.k8s.io"
	Policies  = "networkpolicies.networking.k8s.io"

	nodes        = "nodes"
	serviceCIDRs = "servicecidrs.networking.k8s.io"
)

// Snapshot is the part of store.Snapshot that Compile reads.
type Snapshot interface {
	Get(api.Key) (*api.Record, bool)
	Scan(resource, namespace string, after api.Key) iter.Seq[*api.Record]
	EndpointSlices(namespace, service string) iter.Seq[*api.Record]
	Codec() *api.Codec
}

// Compiler keeps the objects that its last call has decoded: the codec's cache is too small for a thousand hosts.
// The zero value is ready; it is not for concurrent use.
type Compiler struct {
	compiler ingresses.Compiler
	decoded  map[version]api.Object
}

type version struct {
	api.Key
	revision uint64
}

// Compile fails if an object cannot be decoded, such as a Secret whose key has not reached this member: the result would treat the
// object as missing.
func (c *Compiler) Compile(s Snapshot) (ingresses.Result, Reads, error) {
	n := len(c.decoded)
	o := &objects{snapshot: s, reads: make(Reads, n), known: c.decoded, decoded: make(map[version]api.Object, n)}
	result := c.compiler.Compile(o)
	if len(result.Config.Ports) > 0 || hasExternalAuth(result.Config) {
		result.Config.Options.ClusterNetworks = o.networks()
	}
	c.decoded = o.decoded
	return result, o.reads, o.err
}

func hasExternalAuth(c routing.Config) bool {
	asks := func(r *routing.Route) bool { return r != nil && r.ExternalAuth != nil }
	for _, h := range c.Hosts {
		if asks(h.Default) || slices.ContainsFunc(h.Routes, asks) {
			return true
		}
	}
	return false
}

// Reads is the set of keys that Compile has looked up, found or not. For Slices, a key has the name of the Service.
// A key without a name stands for a list.
type Reads map[api.Key]bool

// Affected reports whether the change of a record may change the result. before or after may be nil.
func (r Reads) Affected(codec *api.Codec, before, after *api.Record) bool {
	createdOrDeleted := before == nil || after == nil
	switch key := cmp.Or(after, before).Key; key.Resource {
	case Classes:
		return true
	case Ingresses:
		return createdOrDeleted || !sameRules(codec, before, after)
	case Slices:
		return r.hasSlice(before) || r.hasSlice(after)
	case Policies, serviceCIDRs:
		return r[api.Key{Resource: key.Resource, Namespace: key.Namespace}]
	case nodes:
		if !r[api.Key{Resource: nodes}] {
			return false
		}
		return createdOrDeleted || !samePodRanges(codec, before, after)
	default:
		if r[api.Key{Resource: key.Resource}] { // a custom resource
			return createdOrDeleted || !maps.Equal(before.Index.Labels, after.Index.Labels) || !sameRules(codec, before, after)
		}
		return r[key]
	}
}

func (r Reads) hasSlice(slice *api.Record) bool {
	return slice != nil && r[api.Key{Resource: Slices, Namespace: slice.Namespace, Name: slice.Index.Labels[discoveryv1.LabelServiceName]}]
}

// sameRules reports whether two versions of an Ingress or a custom object have the same spec, annotations and requirements.
func sameRules(codec *api.Codec, before, after *api.Record) bool {
	a, err1 := codec.Decode(before)
	b, err2 := codec.Decode(after)
	if err1 != nil || err2 != nil {
		return false
	}
	if old, ok := a.(*api.Dynamic); ok && !maps.Equal(gateways.Requirements(old), gateways.Requirements(b.(*api.Dynamic))) {
		return false
	}
	sameSpec := before.UID == after.UID && a.GetGeneration() == b.GetGeneration()
	return sameSpec && before.Index.Deleting == after.Index.Deleting && maps.Equal(a.GetAnnotations(), b.GetAnnotations())
}

func samePodRanges(codec *api.Codec, before, after *api.Record) bool {
	a, err1 := codec.Decode(before)
	b, err2 := codec.Decode(after)
	return err1 == nil && err2 == nil && slices.Equal(a.(*corev1.Node).Spec.PodCIDRs, b.(*corev1.Node).Spec.PodCIDRs)
}

// objects implements ingresses.Objects.
type objects struct {
	snapshot Snapshot
	reads    Reads
	// known is from the previous call, and decoded is for the next call.
	known, decoded map[version]api.Object
	err            error
}

func (o *objects) Ingresses() []*networkingv1.Ingress {
	return decodeAll[*networkingv1.Ingress](o, o.snapshot.Scan(Ingresses, "", api.Key{}))
}

func (o *objects) Classes() []*networkingv1.IngressClass {
	return decodeAll[*networkingv1.IngressClass](o, o.snapshot.Scan(Classes, "", api.Key{}))
}

func (o *objects) Custom(resource string) []*api.Dynamic {
	records := o.list(resource, "")
	if _, served := o.snapshot.Codec().Kinds().ByKey(resource); served {
		return decodeAll[*api.Dynamic](o, records)
	}
	// The objects of a definition that is not served, for a moment or for good, must neither fail the compilation of all
	// routes nor lose their effect: they may be protections.
	var list []*api.Dynamic
	for r := range records {
		obj := &api.Dynamic{}
		err := r.Readable()
		if err == nil {
			err = obj.Unmarshal(r.Full())
		}
		if err != nil {
			o.err = err
			continue
		}
		_, group, _ := strings.Cut(resource, ".")
		obj.APIVersion = group + "/" + obj.APIVersion
		obj.ResourceVersion = r.ResourceVersion()
		list = append(list, obj)
	}
	return list
}

func (o *objects) Slices(namespace, service string) []*discoveryv1.EndpointSlice {
	o.reads[api.Key{Resource: Slices, Namespace: namespace, Name: service}] = true
	return decodeAll[*discoveryv1.EndpointSlice](o, o.snapshot.EndpointSlices(namespace, service))
}

func (o *objects) Policies(namespace string) []*networkingv1.NetworkPolicy {
	return decodeAll[*networkingv1.NetworkPolicy](o, o.list(Policies, namespace))
}

// networks returns the ranges of Services and pods.
func (o *objects) networks() (out []netip.Prefix) {
	add := func(list []string) {
		for _, text := range list {
			if p, err := netip.ParsePrefix(text); err == nil {
				out = append(out, p)
			}
		}
	}
	for _, c := range decodeAll[*networkingv1.ServiceCIDR](o, o.list(serviceCIDRs, "")) {
		add(c.Spec.CIDRs)
	}
	for _, n := range decodeAll[*corev1.Node](o, o.list(nodes, "")) {
		add(n.Spec.PodCIDRs)
	}
	return out
}

func (o *objects) list(resource, namespace string) iter.Seq[*api.Record] {
	o.reads[api.Key{Resource: resource, Namespace: namespace}] = true
	return o.snapshot.Scan(resource, namespace, api.Key{})
}

func (o *objects) Lookup(key api.Key) api.Object {
	o.reads[key] = true
	if r, ok := o.snapshot.Get(key); ok {
		return o.decode(r)
	}
	return nil
}

// decode returns the same object for all references to a record, whether or not the codec caches it.
func (o *objects) decode(r *api.Record) api.Object {
	v := version{r.Key, r.Revision}
	if obj, done := o.decoded[v]; done {
		return obj
	}
	obj := o.known[v]
	if obj == nil {
		var err error
		if obj, err = o.snapshot.Codec().Decode(r); err != nil {
			o.err = err
		}
	}
	o.decoded[v] = obj
	return obj
}

func decodeAll[T api.Object](o *objects, records iter.Seq[*api.Record]) (out []T) {
	for r := range records {
		if obj, ok := o.decode(r).(T); ok {
			out = append(out, obj)
		}
	}
	return out
}
