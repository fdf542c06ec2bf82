package proxy

import (
	"crypto/tls"
	"iter"
	"strconv"
	"strings"
	"sync"

	"github.com/wherry-project/wherry/internal/routing"
)

// portKind says how the connections of a port begin.
type portKind int

const (
	unusedPort portKind = iota
	plainPort
	tlsPort
	tcpPort
)

// portID identifies what a socket was opened for. The socket's connections never reach a port with another portID.
type portID struct {
	podPort uint16
	gateway routing.Source
	kind    portKind
}

// port is a routing.Port, prepared for connections and requests.
type port struct {
	*routing.Port
	*portInfo
	listeners byName[listener]
	*sessions
}

// portInfo is the part of a port that open requests and streams hold. It leads to no listener or host.
type portInfo struct {
	id                 portID
	gateway            string // NAMESPACE/NAME
	number             string
	redirectsIngresses bool
	keyPair            string // as in connectMethod
	version            *routing.KeyPair
}

// sessions is the part of a port that survives changes of its routes.
type sessions struct {
	// validation keeps its pointer while its value stays, so a connection can tell whether it was validated by it.
	validation *routing.ClientValidation
	// configs has a *tls.Config for each *routing.Listener, and for the nil listener of the Ingresses. Each has ticket keys
	// of its own, so a session is resumed only where it began, and under the same validation.
	configs sync.Map
}

type listener struct {
	*routing.Listener
	hosts byName[host]
}

// newPort returns a port without hosts. old may be nil.
func newPort(podPort uint16, spec *routing.Port, backendKeyPair *routing.KeyPair, old *port) *port {
	p := &port{
		Port: spec,
		portInfo: &portInfo{
			id:                 portID{podPort, spec.Gateway, kindOf(spec)},
			gateway:            spec.Gateway.Namespace + "/" + spec.Gateway.Name,
			number:             strconv.Itoa(int(spec.Number)),
			redirectsIngresses: spec.RedirectIngresses,
			keyPair:            spec.BackendKeyPair,
			version:            backendKeyPair,
		},
		listeners: byName[listener]{},
		sessions:  &sessions{validation: spec.ClientValidation},
	}
	switch {
	case old == nil:
	case old.Port == spec:
		p.sessions = old.sessions
	case old.validation != nil && p.validation != nil && *old.validation == *p.validation:
		p.validation = old.validation
	}
	for _, l := range spec.Listeners {
		p.listeners.add(l.Hostname, &listener{l, byName[host]{}})
	}
	return p
}

func kindOf(spec *routing.Port) portKind {
	if len(spec.Listeners) == 0 {
		switch {
		case !spec.ServesIngresses():
			return unusedPort
		case spec.Number == 443:
			return tlsPort
		}
		return plainPort
	}
	switch spec.Listeners[0].Protocol {
	case routing.ListenerHTTP:
		return plainPort
	case routing.ListenerTCP:
		return tcpPort
	}
	return tlsPort
}

// port returns the port that a socket serves, or nil if the socket is out of date.
func (t *table) port(id portID) *port {
	if p := t.ports[id.podPort]; p != nil && p.id == id {
		return p
	}
	return nil
}

// owner returns the listener that takes a name. It returns nil, and reports whether the Ingresses take the name, if no
// listener does.
func (t *table) owner(p *port, name string) (l *listener, ingresses bool) {
	l = p.listenerFor(name)
	if !p.ServesIngresses() {
		return l, false
	}
	rank := noHost
	if h := t.routed[p.gateway].first(name); h != nil { // or any namespace's catch-all Ingress would get the host on the other port
		rank = rankOf(h.name)
	}
	if l == nil && rank == noHost {
		return nil, true
	}
	if l != nil {
		for h := range l.hostsOf(name) {
			rank = max(rank, rankOf(h.name), rankOf(l.Hostname)) // a host without a name stands for the listener's
			break
		}
	}
	for _, h := range t.site(p.ClassPrefix, name) {
		if h != nil && rankOf(h.name) >= rank {
			return nil, true
		}
	}
	return l, false
}

// listenerFor is like routing.Port.ListenerFor, but does not try every listener.
func (p *port) listenerFor(name string) (found *listener) {
	p.listeners.each(name, func(l *listener) bool {
		if l.Names.Allows(name) {
			found = l
		}
		return found == nil
	})
	return found
}

// The ranks of hosts, by how specific they are.
const (
	noHost = iota
	anyHost
	wildcardHost
	exactHost
)

func rankOf(host string) int {
	switch {
	case host == routing.AnyHost:
		return anyHost
	case host[0] == '*':
		return wildcardHost
	}
	return exactHost
}

// hostsOf returns the hosts whose routes apply to a name, in the order of their priority.
func (l *listener) hostsOf(name string) iter.Seq[*host] {
	return func(yield func(*host) bool) {
		if l.Unavailable != "" {
			return
		}
		// Devices take their network settings from a reserved name, so a wildcard or a catch-all route alone must not serve it.
		if routing.IsReserved(name) && l.hosts[name] == nil {
			return
		}
		l.hosts.each(name, yield)
	}
}

// byName is keyed by names, wildcards and routing.AnyHost. The key of a wildcard lacks the asterisk, so that a lookup
// needs only parts of the name.
type byName[T any] map[string]*T

func (m byName[T]) add(hostname string, v *T) { m[strings.TrimPrefix(hostname, "*")] = v }

func (m byName[T]) get(hostname string) *T { return m[strings.TrimPrefix(hostname, "*")] }

// each yields the entries that cover a name, the most specific first.
func (m byName[T]) each(name string, yield func(*T) bool) {
	for i := max(0, len(name)-routing.MaxName); i <= len(name); i++ {
		if i > 0 && i < len(name) && name[i] != '.' {
			continue
		}
		if v := m[name[i:]]; v != nil && !yield(v) {
			return
		}
	}
}

func (m byName[T]) first(name string) (found *T) {
	m.each(name, func(v *T) bool {
		found = v
		return false
	})
	return found
}

// Certificates provides the certificates of Gateways.
type Certificates interface {
	ListenerCertificate(podPort uint16, l *routing.Listener, hello *tls.ClientHelloInfo) (*tls.Certificate, error)
	ClassCertificate(prefix string, hello *tls.ClientHelloInfo) (*tls.Certificate, error)
	// KeyPair returns nil if the key pair is missing or invalid.
	KeyPair(key string) *tls.Certificate
}
