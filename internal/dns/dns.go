// Package dns is the DNS server that runs on every node. It answers the names of services,
// endpoints and pods below the cluster domain, and their addresses in reverse, as defined by the
// Kubernetes DNS specification 1.1.0. It forwards all other questions to upstream resolvers and
// caches their answers for at most 30 s.
//
// # Names
//
// Case does not matter. ZONE is the cluster domain.
//
//	name     = service | host "." service | port "." service | alias | pod | reverse | other
//	service  = SERVICE "." NAMESPACE ".svc." ZONE
//	host     = HOSTNAME | dashed       dashed only for an endpoint without a host name
//	port     = "_" PORTNAME "._" ( "tcp" | "udp" | "sctp" )
//	alias    = ALIAS "." NAMESPACE ".svc." ZONE       ALIAS may have several labels
//	pod      = dashed "." NAMESPACE ".pod." ZONE
//	dashed   = an address with "-" for each "." or ":", and "0" after a final "-"
//	reverse  = 4 bytes ".in-addr.arpa" | 32 hex digits ".ip6.arpa", the last one first
//	other    = ZONE | "ns.dns." ZONE | "dns-version." ZONE
//
// In these examples, web has two cluster IPs, db is headless, and out has an external name:
//
//	web.default.svc.cluster.local.             A      10.96.1.1
//	web.default.svc.cluster.local.             AAAA   fd00::1:1
//	10-244-1-5.web.default.svc.cluster.local.  A      10.244.1.5
//	fd01--5.web.default.svc.cluster.local.     AAAA   fd01::5
//	_http._tcp.web.default.svc.cluster.local.  SRV    0 100 80 web.default.svc.cluster.local.
//	db.default.svc.cluster.local.              A      10.244.1.10
//	db.default.svc.cluster.local.              A      10.244.1.11
//	db-1.db.default.svc.cluster.local.         A      10.244.1.11
//	_http._tcp.db.default.svc.cluster.local.   SRV    0 25 8080 db-1.db.default.svc.cluster.local.
//	out.default.svc.cluster.local.             CNAME  www.example.org.
//	10-244-1-5.default.pod.cluster.local.      A      10.244.1.5
//	fd01--5.default.pod.cluster.local.         AAAA   fd01::5
//	1.1.96.10.in-addr.arpa.                    PTR    web.default.svc.cluster.local.
//	11.1.244.10.in-addr.arpa.                  PTR    db-1.db.default.svc.cluster.local.
//	dns-version.cluster.local.                 TXT    "1.1.0"
//
// A name without records of the requested type gets an empty answer, and so does a name on the way
// to others, such as default.svc.ZONE. All other names in the zone get NXDOMAIN, including a
// headless service without ready endpoints. Unknown reverse names are forwarded.
//
// An alias has the addresses of all services of the namespace that list it. It exists only for the
// clients that [Config.Searches] accepts, and only where it hides no name of a service.
//
// The containers of Compose projects each have an [Embedded] server in front of this one.
//
// # Answers
//
// Most queries arrive over UDP and ask for the addresses of a service, of one of its hosts, or of a
// name that a search list has produced and that does not exist. The fast path (fast.go) answers
// these in the goroutine that reads the socket, by copying records that are stored in wire format.
// All other queries take the slow path through miekg/dns, which can answer every query.
//
// Each answer comes from one immutable [Records], which is replaced as a whole. The cost of making
// the next version depends on the size of the change, not of the cluster. The package also renders
// the resolv.conf and hosts files of pods, as pure functions.
//
// No other package imports miekg/dns.
package dns

import (
	"net/netip"
	"time"
)

// Config configures a Server.
type Config struct {
	Domain    string           // cluster domain; default cluster.local
	Listen    []netip.AddrPort // UDP and TCP each; port 0 picks the same free port for both
	Upstreams []netip.AddrPort // asked in order; see Server.SetUpstreams
	TTL       time.Duration    // of the cluster's records; default 5 s, at most 1 h
	Pods      PodNames         // whether a-b-c-d.N.pod names are answered; default Insecure
	Timeout   time.Duration    // for a forwarded question in total; default 5 s
	Attempt   time.Duration    // for one attempt at an upstream; default 2 s
	Forwards  int              // concurrent questions to upstreams; default 512
	Cache     int              // cached upstream answers; default 2048, negative disables the cache
	Metrics   *Metrics         // may be nil
	// Searches reports whether a client has a namespace in its search list, and so gets the namespace's
	// aliases and private services. It is called only for their names. If it is nil, no client gets any.
	Searches func(client netip.Addr, namespace string) bool
	// Namespace returns the namespace of a client, whose pods share a part of Forwards and take turns with queries
	// about ports. It may be nil.
	Namespace func(client netip.Addr) string
	// Internal reports whether none of a client's questions may leave the node. It may be nil.
	Internal func(client netip.Addr) bool
}

// PodNames selects how a-b-c-d.N.pod.Z is answered.
type PodNames int

// The ways to answer pod names.
const (
	Insecure PodNames = iota // with a.b.c.d, if the namespace exists
	Verified                 // with a.b.c.d, if a pod of the namespace has that address
	Disabled                 // not at all
)

// Service is the part of a Service and its endpoints that the records need.
type Service struct {
	Namespace, Name string
	ClusterIPs      []netip.Addr
	Headless        bool
	Aliases         []string
	ExternalName    string // if set, all other fields except Namespace, Name, Aliases and Private are ignored
	Ports           []Port // unused if the service is headless
	Endpoints       []Endpoint
	PublishNotReady bool
	// Private limits the service's names to the clients that [Config.Searches] accepts, and to external names that lead there. All
	// pods search svc.ZONE, so a service example in a namespace com would otherwise be their example.com.
	Private bool
}

// Port is a named port.
type Port struct {
	Name     string // may be empty
	Protocol string // TCP, UDP or SCTP
	Port     uint16
}

// Endpoint is one address of a service's backends.
type Endpoint struct {
	Address  netip.Addr
	Hostname string // if empty, the name is the address with dashes
	Ready    bool
	Ports    []Port // the endpoint's own (target) ports
}

// Pod is a pod's addresses, for Verified pod names.
type Pod struct {
	Namespace, Name string
	Addresses       []netip.Addr
}

// Stats counts the work of a server since it was opened.
type Stats struct {
	Forwarded uint64 // questions that went to an upstream
	CacheHits uint64
	Cached    uint64 // answers in the cache now
	Failures  uint64 // forwarded questions without an answer
}
