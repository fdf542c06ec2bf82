// Package discovery generates the discovery documents, which tell Kubernetes
// clients what a cluster serves, from the table of kinds. It supports the
// aggregated and the older format.
package discovery

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiversion "k8s.io/apimachinery/pkg/version"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
)

// Documents generates discovery documents. The caller owns the returned
// documents.
type Documents struct {
	of *api.Kinds
	// aggregated holds the group versions of aggregated API servers.
	aggregated *[]aggregation.Served
	groups     []group

	mu      sync.Mutex
	encoded map[encodedKey]encoding
}

// encodedKey identifies an aggregated document.
type encodedKey struct {
	core    bool
	version string
}

type encoding struct {
	doc  []byte
	hash string
}

// Current provides the Documents of the kinds that are served now. It is safe for
// concurrent use.
type Current struct {
	catalog    api.Catalog
	aggregated func() *[]aggregation.Served
	last       atomic.Pointer[Documents]
}

// Follow returns the Current documents for a catalog and for the group versions
// that aggregated returns, which may be nil.
func Follow(catalog api.Catalog, aggregated func() *[]aggregation.Served) *Current {
	return &Current{catalog: catalog, aggregated: aggregated}
}

// Now returns the documents, which are built once for each state.
func (c *Current) Now() *Documents {
	kinds := c.catalog.Kinds()
	aggregated := c.aggregated()
	if d := c.last.Load(); d != nil && d.of == kinds && d.aggregated == aggregated {
		return d
	}
	var more []aggregation.Served
	if aggregated != nil {
		more = *aggregated
	}
	d := New(kinds, more...)
	d.aggregated = aggregated
	c.last.Store(d)
	return d
}

// group is an API group with its versions, preferred version first.
type group struct {
	name     string
	versions []version
}

type version struct {
	name  string
	kinds []*api.Kind
	// aggregated is set instead of kinds if another server serves the version.
	aggregated *aggregation.Served
}

func (v version) priority(group string) int32 {
	if v.aggregated != nil {
		return v.aggregated.VersionPriority
	}
	return kinds.VersionPriority(group, v.name)
}

func (g group) priority() int32 {
	p := kinds.Priority(g.name)
	for _, v := range g.versions {
		if v.aggregated != nil {
			p = max(p, v.aggregated.GroupPriority)
		}
	}
	return p
}

// New returns the Documents for the given kinds and the versions that other API
// servers serve, which take precedence. It sorts groups and versions by priority,
// and resources by name.
func New(all *api.Kinds, aggregated ...aggregation.Served) *Documents {
	d := &Documents{of: all, encoded: map[encodedKey]encoding{}}
	elsewhere := map[string]bool{}
	for i, s := range aggregated {
		elsewhere[s.Group+"/"+s.Version] = true
		if s.Group == "metrics.k8s.io" { // clients would prefer Wherry's v1 to the v1beta1 of an installed server
			elsewhere[s.Group+"/v1"] = true
		}
		d.addVersion(s.Group, version{name: s.Version, aggregated: &aggregated[i]})
	}
	for _, k := range all.All() {
		if !elsewhere[k.Group+"/"+k.Version] {
			d.add(k)
		}
	}
	slices.SortFunc(d.groups, func(a, b group) int {
		return cmp.Or(cmp.Compare(b.priority(), a.priority()), cmp.Compare(a.name, b.name))
	})
	for _, g := range d.groups {
		slices.SortFunc(g.versions, func(a, b version) int {
			return cmp.Or(cmp.Compare(b.priority(g.name), a.priority(g.name)),
				apiversion.CompareKubeAwareVersionStrings(b.name, a.name))
		})
		for _, v := range g.versions {
			slices.SortFunc(v.kinds, func(a, b *api.Kind) int { return cmp.Compare(a.Resource, b.Resource) })
		}
	}
	return d
}

func (d *Documents) add(k *api.Kind) {
	if g := d.group(k.Group); g != nil {
		for i := range g.versions {
			if g.versions[i].name == k.Version {
				g.versions[i].kinds = append(g.versions[i].kinds, k)
				return
			}
		}
	}
	d.addVersion(k.Group, version{name: k.Version, kinds: []*api.Kind{k}})
}

func (d *Documents) addVersion(name string, v version) {
	g := d.group(name)
	if g == nil {
		d.groups = append(d.groups, group{name: name})
		g = &d.groups[len(d.groups)-1]
	}
	g.versions = append(g.versions, v)
}

func (d *Documents) group(name string) *group {
	for i := range d.groups {
		if d.groups[i].name == name {
			return &d.groups[i]
		}
	}
	return nil
}

// Versions returns the response to GET /api.
func (d *Documents) Versions() *metav1.APIVersions {
	out := &metav1.APIVersions{
		TypeMeta:                   metav1.TypeMeta{Kind: "APIVersions"},
		Versions:                   []string{},
		ServerAddressByClientCIDRs: []metav1.ServerAddressByClientCIDR{},
	}
	if g := d.group(""); g != nil {
		for _, v := range g.versions {
			out.Versions = append(out.Versions, v.name)
		}
	}
	return out
}

// Groups returns the response to GET /apis.
func (d *Documents) Groups() *metav1.APIGroupList {
	out := &metav1.APIGroupList{TypeMeta: metav1.TypeMeta{Kind: "APIGroupList", APIVersion: "v1"}, Groups: []metav1.APIGroup{}}
	for _, g := range d.groups {
		if g.name != "" {
			out.Groups = append(out.Groups, g.document())
		}
	}
	return out
}

// Group returns the response to GET /apis/NAME.
func (d *Documents) Group(name string) (*metav1.APIGroup, bool) {
	g := d.group(name)
	if g == nil || name == "" {
		return nil, false
	}
	out := g.document()
	out.TypeMeta = metav1.TypeMeta{Kind: "APIGroup", APIVersion: "v1"}
	return &out, true
}

func (g group) document() metav1.APIGroup {
	out := metav1.APIGroup{Name: g.name}
	for _, v := range g.versions {
		out.Versions = append(out.Versions, metav1.GroupVersionForDiscovery{GroupVersion: g.name + "/" + v.name, Version: v.name})
	}
	out.PreferredVersion = out.Versions[0]
	return out
}

// Resources returns the response to GET /api/V and /apis/GROUP/V.
func (d *Documents) Resources(groupName, versionName string) (*metav1.APIResourceList, bool) {
	g := d.group(groupName)
	if g == nil {
		return nil, false
	}
	for _, v := range g.versions {
		if v.name != versionName || v.aggregated != nil { // the aggregated server serves this document
			continue
		}
		out := &metav1.APIResourceList{
			TypeMeta:     metav1.TypeMeta{Kind: "APIResourceList", APIVersion: "v1"},
			GroupVersion: v.kinds[0].APIVersion(),
		}
		for _, k := range v.kinds {
			out.APIResources = append(out.APIResources, resources(k)...)
		}
		return out, true
	}
	return nil, false
}

// resources returns the entries of a kind and its subresources.
func resources(k *api.Kind) []metav1.APIResource {
	out := []metav1.APIResource{{
		Name: k.Resource, SingularName: k.Singular, Namespaced: k.Namespaced, Kind: k.Kind,
		Verbs: k.Verbs, ShortNames: k.ShortNames, Categories: k.Categories, StorageVersionHash: storageHash(k),
	}}
	for _, s := range subresources(k) {
		r := metav1.APIResource{Name: k.Resource + "/" + s.Name, Namespaced: k.Namespaced, Verbs: s.Verbs, Kind: k.Kind}
		if s.Kind != "" {
			r.Group = s.Group
			r.Version = s.Version
			r.Kind = s.Kind
		}
		out = append(out, r)
	}
	return out
}

// subresources returns a kind's subresources, sorted by name.
func subresources(k *api.Kind) []api.Subresource {
	return slices.SortedFunc(slices.Values(k.Subresources), func(a, b api.Subresource) int { return cmp.Compare(a.Name, b.Name) })
}

// storageHash returns a hash that changes with the storage version of the kind.
func storageHash(k *api.Kind) string {
	k = k.Stored()
	sum := sha256.Sum256([]byte(k.Group + "/" + k.Version + "/" + k.Kind))
	return base64.StdEncoding.EncodeToString(sum[:8])
}

// Aggregated returns the response to GET /api (core) or /apis (all other groups)
// in the aggregated format, which contains every resource.
func (d *Documents) Aggregated(core bool) *apidiscoveryv2.APIGroupDiscoveryList {
	out := &apidiscoveryv2.APIGroupDiscoveryList{
		TypeMeta: metav1.TypeMeta{Kind: "APIGroupDiscoveryList", APIVersion: "apidiscovery.k8s.io/v2"},
		Items:    []apidiscoveryv2.APIGroupDiscovery{},
	}
	for _, g := range d.groups {
		if (g.name == "") != core {
			continue
		}
		item := apidiscoveryv2.APIGroupDiscovery{ObjectMeta: metav1.ObjectMeta{Name: g.name}}
		for _, v := range g.versions {
			item.Versions = append(item.Versions, v.document())
		}
		out.Items = append(out.Items, item)
	}
	return out
}

// Encoded returns the document of Aggregated as JSON, in a version of
// apidiscovery.k8s.io, and a hash of it. It is encoded once and must not be
// modified.
func (d *Documents) Encoded(core bool, version string) (doc []byte, hash string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	key := encodedKey{core, version}
	if e, ok := d.encoded[key]; ok {
		return e.doc, e.hash, nil
	}
	list := d.Aggregated(core)
	list.APIVersion = "apidiscovery.k8s.io/" + version
	if doc, err = api.EncodeJSON(list); err != nil {
		return nil, "", err
	}
	sum := sha256.Sum256(doc)
	hash = strings.ToUpper(hex.EncodeToString(sum[:]))
	d.encoded[key] = encoding{doc, hash}
	return doc, hash, nil
}

func (v version) document() apidiscoveryv2.APIVersionDiscovery {
	if v.aggregated != nil {
		return v.aggregated.APIVersionDiscovery
	}
	out := apidiscoveryv2.APIVersionDiscovery{Version: v.name, Freshness: apidiscoveryv2.DiscoveryFreshnessCurrent}
	for _, k := range v.kinds {
		r := apidiscoveryv2.APIResourceDiscovery{
			Resource: k.Resource, ResponseKind: kindOf(k.Group, k.Version, k.Kind), Scope: apidiscoveryv2.ScopeCluster,
			SingularResource: k.Singular, Verbs: k.Verbs, ShortNames: k.ShortNames, Categories: k.Categories,
		}
		if k.Namespaced {
			r.Scope = apidiscoveryv2.ScopeNamespace
		}
		for _, s := range subresources(k) {
			gvk := k.Body(s)
			r.Subresources = append(r.Subresources, apidiscoveryv2.APISubresourceDiscovery{
				Subresource: s.Name, Verbs: s.Verbs, ResponseKind: kindOf(gvk.Group, gvk.Version, gvk.Kind),
			})
		}
		out.Resources = append(out.Resources, r)
	}
	return out
}

func kindOf(group, version, kind string) *metav1.GroupVersionKind {
	return &metav1.GroupVersionKind{Group: group, Version: version, Kind: kind}
}
