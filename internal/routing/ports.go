package routing

import (
	"net/netip"
	"strconv"
	"strings"
)

// The range of the pod ports that Gateways get. It ends below the kernel's ephemeral ports.
const (
	FirstPodPort = 10300
	LastPodPort  = 32000
)

// Port is a TCP port of a Gateway. Each has a socket of its own in ingressd's pods, and a connection reaches only the
// listeners of its socket, whatever names the client sends.
type Port struct {
	Gateway Source `json:"gateway"`
	// Number is the port to which clients connect, at the Gateway's addresses.
	Number uint16 `json:"number"`
	// Addresses has the cluster IPs and the load balancer addresses of the Gateway's Service. No ExternalName backend
	// reaches them at Number, and a URL of external authentication only for the requests that came through the same Gateway.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// Listeners are all ListenerHTTP, or one ListenerTCP, or any of the kinds that use TLS. Their host names differ, and
	// the most specific is first: exact names, then wildcards by length, then AnyHost. The first listener that matches a
	// name takes it, also if that listener has no route for the name.
	Listeners []*Listener `json:"listeners,omitempty"`
	// Ingresses means that the port also serves the hosts of Ingresses, with their own certificates and whatever the
	// host names of the listeners. For each name the more specific host counts (the name, a wildcard, AnyHost) and, if
	// both are equally specific, that of the Ingresses. A listener's host counts on all ports of its Gateway.
	Ingresses bool `json:"ingresses,omitempty"`
	// ClassPrefix, unless it is empty, makes the port serve other Ingresses in that way: those whose keys in Config.Hosts begin
	// with it. No other Gateway serves them. Ingresses is false then, so an older ingressd serves none here.
	ClassPrefix string `json:"classPrefix,omitempty"`
	// RedirectIngresses answers the requests for Ingresses with a redirect to HTTPS, or with 403 for a trusted proxy. Only a route
	// whose own path is that of an ACME challenge is served.
	RedirectIngresses bool `json:"redirectIngresses,omitempty"`
	// ClientValidation applies to each ListenerHTTPS, and to the Ingresses on the port.
	ClientValidation *ClientValidation `json:"clientValidation,omitempty"`
	// BackendKeyPair is the key in Config.KeyPairs of the certificate that ingressd shows to the backends that it verifies,
	// if their BackendTLS.ClientKeyPairs has this key.
	BackendKeyPair string `json:"backendKeyPair,omitempty"`
}

// ListenerProtocol says how a listener treats connections. ingressd closes the connections of an unknown protocol.
type ListenerProtocol string

// The protocols of listeners. With the last three, a Host has one Route, of which only Source, Unavailable, Invalid,
// Allow, Deny, Backends and NoAccessLog count.
const (
	ListenerHTTP        ListenerProtocol = "HTTP"
	ListenerHTTPS       ListenerProtocol = "HTTPS"
	ListenerTLS         ListenerProtocol = "TLS"         // ends TLS, and forwards the bytes
	ListenerPassthrough ListenerProtocol = "Passthrough" // forwards TLS by the server name in the ClientHello
	ListenerTCP         ListenerProtocol = "TCP"         // its only host is AnyHost
)

// Listener takes the connections or requests of a port for some host names.
//
// Its routes are in Config.Hosts under HostKey. A request is matched against the routes of its name, then of each
// wildcard that covers the name, the longest first, and then of AnyHost. Of these Hosts, only Routes, Managed and
// CertificateSource count.
type Listener struct {
	Protocol ListenerProtocol `json:"protocol"`
	// Hostname is a name in lower case, a wildcard, which matches one or more labels, or AnyHost.
	Hostname string `json:"hostname,omitempty"`
	// Names keeps some of the names that Hostname covers from the listener. They go to the next listener that takes them.
	Names NameFilter `json:"names,omitempty"`
	// KeyPairs has keys of Config.KeyPairs. A handshake gets the first certificate that is valid for its server name and
	// that the client supports; otherwise the managed certificate of the name's Host; otherwise Managed, the first key
	// pair, or a self-signed certificate.
	KeyPairs []string `json:"keyPairs,omitempty"`
	// Managed and CertificateSource are as in Host.
	Managed           string `json:"managed,omitempty"`
	CertificateSource Source `json:"certificateSource,omitzero"`
	// Unavailable is the reason for which the listener serves nothing: handshakes fail, and plain requests get 404. The
	// listener still takes its names, which must not reach a less specific listener.
	Unavailable string `json:"unavailable,omitempty"`
}

// ClientValidation demands a client certificate.
type ClientValidation struct {
	// CAs has the trusted certificates in PEM. Without any, no client is valid.
	CAs string `json:"cas,omitempty"`
	// Optional admits clients without a valid certificate too.
	Optional bool `json:"optional,omitempty"`
}

// ZoneName is a name of the home zone that a Gateway serves. It takes precedence over an Ingress's host of the same name.
type ZoneName struct {
	// Addresses is empty while the Gateway has none.
	Addresses []netip.Addr `json:"addresses,omitempty"`
}

// HostKey returns the key in Config.Hosts of a listener's host. Requests cannot name such a key, since it has a slash.
func HostKey(podPort uint16, listenerHostname, host string) string {
	return strconv.Itoa(int(podPort)) + ":" + listenerHostname + "/" + host
}

// ClassPrefix returns a Port.ClassPrefix. Like HostKey, it has a slash.
func ClassPrefix(class string) string { return classMark + class + "/" }

const classMark = "@"

// HostOf returns the host in a key of Config.Hosts, and whether the key is that of a listener's host.
func HostOf(key string) (host string, onListener bool) {
	if _, host, found := strings.Cut(key, "/"); found {
		return host, !strings.HasPrefix(key, classMark)
	}
	return key, false
}

// ServesIngresses reports whether the port has Ingresses or a ClassPrefix.
func (p *Port) ServesIngresses() bool { return p.Ingresses || p.ClassPrefix != "" }

// HostnameMatches reports whether the host name of a listener, or of a listener's host, covers a name in lower case.
func HostnameMatches(hostname, name string) bool {
	if suffix, wildcard := strings.CutPrefix(hostname, "*"); wildcard {
		return len(name) > len(suffix) && strings.HasSuffix(name, suffix)
	}
	return hostname == AnyHost || hostname == name
}

// ListenerFor returns the listener that takes a name in lower case, or nil.
func (p *Port) ListenerFor(name string) *Listener {
	for _, l := range p.Listeners {
		if HostnameMatches(l.Hostname, name) && l.Names.Allows(name) {
			return l
		}
	}
	return nil
}
