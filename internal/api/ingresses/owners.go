package ingresses

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/routing"
)

// OwnersKey is the key of the ConfigMap that records which namespace owns which host. Its keys are hosts, with "_" for
// the "*" that a key cannot contain, and its values are namespaces.
var OwnersKey = api.Key{Resource: "configmaps", Namespace: metav1.NamespaceSystem, Name: "wherry-ingress-hosts"}

const (
	// The record must fit into a ConfigMap, and one namespace must not fill it.
	maxRecord          = 896 << 10
	maxNamespaceRecord = 128 << 10
	// minRecordEntry limits the number of hosts, however short their names are.
	minRecordEntry = 40
	// maxGuests limits the namespaces with which a host is shared.
	maxGuests = 64
)

// host is a routing.Host under construction.
type host struct {
	*routing.Host
	name, owner string // AnyHost has no owner
	entries     []entry
	byPath      map[pathKey]entry // built for the first canary
	fallback    entry             // of Default
	blocked     []string          // the namespaces for which all paths answer 503
	secured     []string          // the namespaces that ask for TLS
	certificate int               // the rank of the chosen certificate
}

func (h *host) admits(namespace string) bool {
	return h.name == routing.AnyHost || slices.Contains(h.Namespaces, namespace) || slices.Contains(h.Namespaces, "*")
}

func isWildcard(name string) bool { return strings.HasPrefix(name, "*.") }

// isExact reports whether a host stands for one name only.
func isExact(name string) bool { return name != routing.AnyHost && !isWildcard(name) }

// wildcardOf returns the wildcard that covers a name; empty if there is none.
func wildcardOf(name string) string {
	if dot := strings.IndexByte(name, '.'); dot > 0 && isExact(name) {
		return "*" + name[dot:]
	}
	return ""
}

func recordKey(name string) string { return strings.Replace(name, "*", "_", 1) }

// assignHosts fills b.hosts, and returns the new record. A namespace keeps a recorded host while any of its Ingresses
// names the host. A canary acquires no host.
func (b *build) assignHosts(list []*ingress, old map[string]string) map[string]string {
	record := make(map[string]string, len(old))
	sizes := map[string]int{}
	total := 0
	cost := func(name, namespace string) int { return max(len(name)+len(namespace)+8, minRecordEntry) }
	assign := func(name, namespace string) {
		b.hosts[name] = &host{Host: &routing.Host{Namespaces: []string{namespace}}, name: name, owner: namespace}
		record[recordKey(name)] = namespace
		sizes[namespace] += cost(name, namespace)
		total += cost(name, namespace)
	}
	b.hosts[routing.AnyHost] = &host{Host: &routing.Host{}}
	var claimants []*ingress
	for _, in := range list {
		unrecorded := false
		for _, name := range in.hosts {
			if b.hosts[name] == nil && old[recordKey(name)] == in.Namespace {
				assign(name, in.Namespace)
			}
			unrecorded = unrecorded || b.hosts[name] == nil
		}
		if unrecorded && !in.isCanary {
			claimants = append(claimants, in)
		}
	}
	// Age does not count, since an old Ingress can be edited to name any host.
	slices.SortStableFunc(claimants, func(x, y *ingress) int {
		return cmp.Or(cmp.Compare(len(x.ResourceVersion), len(y.ResourceVersion)), strings.Compare(x.ResourceVersion, y.ResourceVersion))
	})
	for _, in := range claimants {
		for _, name := range in.hosts {
			switch size := cost(name, in.Namespace); {
			case b.hosts[name] != nil:
			case sizes[in.Namespace]+size > maxNamespaceRecord:
				b.problem(in, reasonLimit, "host %s is not served: the namespace has too many hosts; remove some, or use a wildcard", name)
			case total+size > maxRecord:
				b.problem(in, reasonLimit, "host %s is not served: the cluster has too many hosts; remove some, or use a wildcard", name)
			default:
				assign(name, in.Namespace)
			}
		}
	}
	for _, in := range list {
		b.share(in)
	}
	return record
}

// share admits other namespaces to the hosts that an Ingress names and that its namespace owns.
func (b *build) share(in *ingress) {
	if in.isCanary || len(in.guests) == 0 {
		return
	}
	for _, name := range in.hosts {
		h := b.hosts[name]
		if h == nil || h.owner != in.Namespace {
			continue
		}
		for _, guest := range in.guests {
			switch {
			case h.admits(guest):
			case len(h.Namespaces) > maxGuests:
				b.problem(in, reasonLimit, "host %s is not shared with %s: the limit is %d namespaces; share it with *",
					name, guest, maxGuests)
			case !b.reserve(in.Namespace, len(guest)+16):
				b.problem(in, reasonLimit, "host %s is not shared with %s: %s; remove some", name, guest, tooLarge)
			default:
				h.Namespaces = append(h.Namespaces, guest)
			}
		}
	}
}

// admitted returns a host if an Ingress may serve it. Otherwise it returns nil, and the Ingress has a Problem.
func (b *build) admitted(in *ingress, name string) *host {
	h := b.hosts[name]
	if h != nil && !h.admits(in.Namespace) {
		b.problem(in, ReasonHost, "host %s belongs to the namespace %s, whose routes are served instead; use another host, or have "+
			"that namespace's Ingress annotated with %s: %s", name, h.owner, shareHosts, in.Namespace)
		return nil
	}
	return h
}
