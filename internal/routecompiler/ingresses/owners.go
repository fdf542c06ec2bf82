package ingresses

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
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
	// guestSize is what a guest of a host costs, apart from its name.
	guestSize = 64
)

// The formats of the messages about hosts, which are both Warnings and Problems.
const (
	foreignHost = "host %s belongs to the namespace %s, whose routes are served instead; use another host, or have " +
		"that namespace's Ingress annotated with " + shareHosts + ": %s"
	reservedHost = "host %s is not served, since devices take their network settings from that name; use another " +
		"host, or have an administrator enter it in the ConfigMap %s/%s"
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
	offeredBy   *ingress          // the Ingress with that certificate; nil if it is borrowed
	// guestFits is set for a wildcard. It tells for each guest whether the guest's limit has room for blocking the host.
	guestFits map[string]bool
	// attachedTo has the namespaces to whose ListenerSets the owner or a guest has attached a route for the host.
	attachedTo []string
	// routesOnly means that routes of the Gateway API name the host, and no Ingress that may serve it.
	routesOnly      bool
	ownerHasIngress bool
}

// admits reports whether a namespace may serve the host: it is the owner, or a guest whose limit has room for the host.
func (h *host) admits(namespace string) bool {
	if h.name == routing.AnyHost { // it has no owner
		return true
	}
	return lists(h.Namespaces, namespace) && !h.lacksRoom(namespace)
}

func (h *host) lacksRoom(namespace string) bool {
	fits, known := h.guestFits[namespace]
	return known && !fits
}

// lists reports whether a list from an annotation for sharing includes a namespace.
func lists(guests []string, namespace string) bool {
	return slices.Contains(guests, namespace) || slices.Contains(guests, "*")
}

func isWildcard(name string) bool { return strings.HasPrefix(name, "*.") }

// isExact reports whether a host stands for one name only.
func isExact(name string) bool { return name != routing.AnyHost && !isWildcard(name) }

func recordKey(name string) string { return strings.Replace(name, "*", "_", 1) }

func hostOfKey(key string) string {
	if domain, ok := strings.CutPrefix(key, "_."); ok {
		return "*." + domain
	}
	return key
}

// hostClaim is a host name in an object of a namespace.
type hostClaim struct{ namespace, name string }

// retained returns the recorded hosts that their owners name in an Ingress that is not served, or cover with a route that waits for
// a listener. Another namespace could otherwise take a host while a class or a Gateway is replaced.
func (in inputs) retained(record map[string]string) (hosts []string) {
	named := in.unservedClaims()
	waiting := in.waitingClaims()
	if len(named) == 0 && len(waiting) == 0 {
		return nil
	}
	for key, owner := range record {
		name := hostOfKey(key)
		claimed := named[hostClaim{owner, name}]
		for written := range routing.Covering(name) {
			if written != routing.AnyHost || isExact(name) { // a route without host names claims no wildcard
				claimed = claimed || waiting[hostClaim{owner, written}]
			}
		}
		if claimed {
			hosts = append(hosts, name)
		}
	}
	return hosts
}

func (in inputs) unservedClaims() map[hostClaim]bool {
	claims := map[hostClaim]bool{}
	for _, ing := range in.unserved {
		for _, r := range ing.Spec.Rules {
			claims[hostClaim{ing.Namespace, r.Host}] = true
		}
		for _, t := range ing.Spec.TLS {
			for _, name := range t.Hosts {
				claims[hostClaim{ing.Namespace, name}] = true
			}
		}
	}
	return claims
}

// waitingClaims returns the host names of the routes that lack a listener on any parent. Nothing tells to which hosts the missing
// listeners had narrowed these names.
func (in inputs) waitingClaims() map[hostClaim]bool {
	claims := map[hostClaim]bool{}
	for _, r := range in.routes {
		if len(r.places) > 0 && !r.LacksListener {
			continue
		}
		for _, name := range r.Spec.Hostnames {
			if name != routing.AnyHost || forwards(r.Route) {
				claims[hostClaim{r.Namespace, name}] = true
			}
		}
	}
	return claims
}

// hostOwners decides which namespaces may serve which host.
type hostOwners struct {
	budget   *budget
	problems *problemLog
	hosts    map[string]*host
}

// assign creates the hosts, and returns the new record. A namespace keeps a recorded host while any of its Ingresses
// or routes names the host. A canary acquires no host.
// The retained hosts keep their recorded owners too.
func (o *hostOwners) assign(list []*ingress, old map[string]string, retained []string) map[string]string {
	record := make(map[string]string, len(old))
	sizes := map[string]int{}
	total := 0
	cost := func(name, namespace string) int { return max(len(name)+len(namespace)+8, minRecordEntry) }
	assign := func(name, namespace string) {
		o.hosts[name] = &host{Host: &routing.Host{Namespaces: []string{namespace}}, name: name, owner: namespace}
		record[recordKey(name)] = namespace
		sizes[namespace] += cost(name, namespace)
		total += cost(name, namespace)
	}
	o.hosts[routing.AnyHost] = &host{Host: &routing.Host{}}
	for _, name := range retained {
		assign(name, old[recordKey(name)])
	}
	var claimants []*ingress
	for _, in := range list {
		for _, name := range in.retains {
			if o.hosts[name] == nil && old[recordKey(name)] == in.Namespace {
				assign(name, in.Namespace)
			}
		}
		unrecorded := false
		for _, name := range in.hosts {
			if o.hosts[name] == nil && old[recordKey(name)] == in.Namespace {
				assign(name, in.Namespace)
			}
			unrecorded = unrecorded || o.hosts[name] == nil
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
			size := cost(name, in.Namespace)
			namespaceFull := sizes[in.Namespace]+size > maxNamespaceRecord
			recordFull := total+size > maxRecord
			tooMany := namespaceFull || recordFull
			switch {
			case o.hosts[name] != nil:
			case routing.IsReserved(name):
				o.problems.add(in, ReasonHost, reservedHost, name, OwnersKey.Namespace, OwnersKey.Name)
			case in.routeKind != "" && tooMany: // a route is served all the same
				o.problems.add(in, reasonLimit, "host %s gets no owner, no name in the home zone and no managed certificate: there are "+
					"too many hosts; remove some, or use a wildcard", name)
			case namespaceFull:
				o.problems.add(in, reasonLimit, "host %s is not served: the namespace has too many hosts; remove some, or use a wildcard",
					name)
			case recordFull:
				o.problems.add(in, reasonLimit, "host %s is not served: the cluster has too many hosts; remove some, or use a wildcard",
					name)
			default:
				assign(name, in.Namespace)
			}
		}
	}
	for _, in := range list {
		o.share(in)
	}
	for _, in := range list {
		if in.routeKind == "" {
			o.reserveAsGuest(in)
		}
	}
	o.markRouteHosts(list)
	return record
}

// markRouteHosts tells the hosts of routes from those of Ingresses, which would hide them on the ingress-gateway.
func (o *hostOwners) markRouteHosts(list []*ingress) {
	for _, in := range list {
		for _, name := range in.retains {
			if h := o.hosts[name]; h != nil {
				h.routesOnly = true
			}
		}
	}
	for _, in := range list {
		isMainIngress := in.routeKind == "" && !in.isCanary
		for _, name := range in.hosts {
			if h := o.hosts[name]; isMainIngress && o.grant(name, in.Namespace, nil) >= mayServe {
				h.routesOnly = false
				h.ownerHasIngress = h.ownerHasIngress || o.grant(name, in.Namespace, nil) == mayResolve
			}
		}
	}
}

// reserveAsGuest counts the route with which refuse may have to block a wildcard of another namespace. Every guest needs
// such a route of its own, so the record does not limit their number.
func (o *hostOwners) reserveAsGuest(in *ingress) {
	for _, name := range in.hosts {
		h := o.hosts[name]
		if h == nil || !isWildcard(name) {
			continue
		}
		isGuest := h.owner != in.Namespace && h.admits(in.Namespace)
		alreadyCounted := h.guestFits[in.Namespace]
		if !isGuest || alreadyCounted {
			continue
		}
		if h.guestFits == nil {
			h.guestFits = map[string]bool{}
		}
		h.guestFits[in.Namespace] = o.budget.reserve(in.Namespace, routeSize)
	}
}

// hostGuests returns the namespaces that an Ingress admits to its hosts. A canary admits none.
func (in *ingress) hostGuests() []string {
	if in.isCanary {
		return nil
	}
	return in.guests
}

// share admits other namespaces to the hosts that an Ingress names and that its namespace owns.
func (o *hostOwners) share(in *ingress) {
	guests := in.hostGuests()
	if len(guests) == 0 {
		return
	}
	size := 0
	for _, guest := range guests {
		size += len(guest) + guestSize
	}
	for _, name := range in.hosts {
		h := o.hosts[name]
		if h == nil || h.owner != in.Namespace {
			continue
		}
		// Guests that the host has already count too: every Ingress that repeats them takes time.
		if !o.budget.reserve(in.Namespace, size) {
			o.problems.add(in, reasonLimit, "host %s is not shared: %s; remove some", name, tooLarge)
			return
		}
		o.addGuests(in, h, guests)
	}
}

func (o *hostOwners) addGuests(in *ingress, h *host, guests []string) {
	for _, guest := range guests {
		if h.admits(guest) {
			continue
		}
		if len(h.Namespaces) > maxGuests {
			o.problems.add(in, reasonLimit, "host %s is not shared with %s: the limit is %d namespaces; share it with *",
				h.name, guest, maxGuests)
			return
		}
		h.Namespaces = append(h.Namespaces, guest)
	}
}

// admitted returns a host if an Ingress may serve it. Otherwise it returns nil, and the Ingress has a Problem.
func (o *hostOwners) admitted(in *ingress, name string) *host {
	h := o.hosts[name]
	switch {
	case h == nil || o.grant(name, in.Namespace, nil) >= mayServe:
		return h
	case h.lacksRoom(in.Namespace):
		o.problems.add(in, reasonLimit, "host %s is not served: %s; remove some", name, tooLarge)
	default:
		o.problems.add(in, ReasonHost, foreignHost, name, h.owner, in.Namespace)
	}
	return nil
}
