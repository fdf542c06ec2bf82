// Package routing defines the configuration of ingressd: hosts, routes, backends and certificates. The control plane
// compiles a Config from the API's objects and sends ingressd its changes as JSON. The package knows no Kubernetes type,
// so other APIs than Ingress can feed it, and ingressd links none.
//
// A Config and everything that it points to is never modified after it was built.
package routing

import (
	"net/netip"
	"time"
)

// Config is everything that ingressd serves.
type Config struct {
	Options Options
	// Hosts is keyed by a name in lower case, by a wildcard such as "*.example.com", which matches one label, or by
	// AnyHost. The hosts of Gateways' listeners are keyed by HostKey. See also Port.ClassPrefix.
	Hosts map[string]*Host
	// Backends is keyed by "NAMESPACE/SERVICE:PORT".
	Backends map[string]*Backend
	// KeyPairs is keyed by "NAMESPACE/SECRET".
	KeyPairs map[string]*KeyPair
	// Ports is keyed by the pod port.
	Ports map[uint16]*Port
	// Names is keyed by a name in Options.Zone, or by a wildcard there, which matches one or more labels.
	Names map[string]*ZoneName
}

// AnyHost is the key of the routes without a host.
const AnyHost = ""

// Options holds what applies to all hosts.
type Options struct {
	// TrustedProxies lists the clients whose X-Forwarded-* headers are believed.
	TrustedProxies []netip.Prefix `json:"trustedProxies,omitempty"`
	// ClusterNetworks has the ranges of pods and Services, if any route has ExternalAuth or Config has Ports. See
	// ExternalAuth.Addresses and Backend.External.
	ClusterNetworks []netip.Prefix `json:"clusterNetworks,omitempty"`
	// OnlyGateways means that HTTPPort and HTTPSPort serve no hosts, because a Gateway has replaced ingressd's own Service. Every pod
	// reaches these ports, and would get around that Gateway's protections.
	OnlyGateways bool `json:"onlyGateways,omitempty"`
	// Zone is the DNS zone, without a final dot, for whose hosts ingressd answers with Addresses. Empty means no DNS.
	Zone      string       `json:"zone,omitempty"`
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// CADomains lists the domains whose managed certificates come from the ingress CA. All others come from ACME.
	CADomains []string `json:"caDomains,omitempty"`
	// CAVersion is the resourceVersion of CASecret, or empty if that Secret is missing. A change makes ingressd read the Secret.
	CAVersion string `json:"caVersion,omitempty"`
	ACME      ACME   `json:"acme,omitzero"`
}

// ACME says where and how certificates are ordered (RFC 8555).
type ACME struct {
	// Server is the URL of the directory.
	Server string `json:"server,omitempty"`
	Email  string `json:"email,omitempty"`
	// RootCAs has PEM certificates that are trusted for Server, besides those of the system.
	RootCAs string `json:"rootCAs,omitempty"`
	// DNS is the data of the Secret DNSProviderSecret. Without it, only HTTP-01 is used.
	DNS map[string]string `json:"dns,omitempty"`
	// WeeklyLimit is the number of new names for which a namespace gets certificates in seven days; 0 means no limit.
	WeeklyLimit int `json:"weeklyLimit,omitempty"`
}

// Host has the routes and the certificate of one name.
//
// A request is matched against the routes of its name, then of its wildcard, then of AnyHost, and only then against the
// Default of each, in the same order. The first of these hosts that exists decides which routes count: only those whose
// Namespace it admits.
type Host struct {
	// Namespaces lists the namespaces that the host admits: the owner first, then those that it shares the host with. "*"
	// admits all. For AnyHost, the list is empty and all are admitted.
	Namespaces []string `json:"namespaces,omitempty"`
	// Routes are in the order of their priority: the first match wins.
	Routes []*Route `json:"routes,omitempty"`
	// Default takes the requests that no route matches. Its Path is not used.
	Default *Route `json:"default,omitempty"`
	// KeyPair is the key of the host's certificate in Config.KeyPairs. Managed is the name, perhaps a wildcard, for which
	// ingressd obtains the certificate itself. At most one is set. With neither, a self-signed certificate is served:
	// the control plane has already decided whether the host may use the certificate of another host.
	KeyPair string `json:"keyPair,omitempty"`
	Managed string `json:"managed,omitempty"`
	// CertificateSource is the object that asked for the certificate, and gets the Events about it.
	CertificateSource Source `json:"certificateSource,omitzero"`
}

// Source identifies the object from which a route was made.
type Source struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Namespace  string `json:"namespace"`
	Name       string `json:"name"`
	UID        string `json:"uid"`
}

// Match says how a route's Path is compared with the normalised path of a request.
type Match string

// The kinds of match.
const (
	Exact  Match = "Exact"  // byte for byte
	Prefix Match = "Prefix" // by elements between slashes; a final slash is ignored
	Regexp Match = "Regexp" // see PathRegexp
	Full   Match = "Full"   // see FullRegexp
)

// Route says what happens to the requests for a path. The steps are, in this order: Unavailable, Deny and Allow,
// RedirectToHTTPS, BasicAuth, ExternalAuth, Redirect, MaxBody, Rewrite, and the choice between Backend and Canary.
//
// The route of a listener has Filters instead of Redirect and Rewrite, and Backends instead of Target and Canary. Its Protocol,
// if set, replaces that of the Backends.
type Route struct {
	Source Source `json:"source"`
	Path   string `json:"path,omitempty"`
	Match  Match  `json:"match,omitempty"`
	// Unavailable is the reason for which the route answers 503. Clients are not told the reason.
	Unavailable string `json:"unavailable,omitempty"`
	// Invalid is the reason for which the route answers 500, as the Gateway API demands. It is checked after Unavailable.
	Invalid    string      `json:"invalid,omitempty"`
	Conditions *Conditions `json:"conditions,omitempty"`

	// A client must be in no network of Deny and, unless Allow is empty, in a network of Allow. Others get 403.
	Allow []netip.Prefix `json:"allow,omitempty"`
	Deny  []netip.Prefix `json:"deny,omitempty"`
	// RedirectToHTTPS answers plain HTTP with 308, except below /.well-known/acme-challenge/.
	RedirectToHTTPS bool          `json:"redirectToHTTPS,omitempty"`
	BasicAuth       *BasicAuth    `json:"basicAuth,omitempty"`
	ExternalAuth    *ExternalAuth `json:"externalAuth,omitempty"`
	Redirect        *Redirect     `json:"redirect,omitempty"`
	// MaxBody limits the body of a request, in bytes; 0 means no limit.
	MaxBody int64 `json:"maxBody,omitempty"`
	// Rewrite replaces the path. $1 to $9 stand for the groups of a Regexp match. If it has a query, the request's query
	// is appended, unless Rewrite ends with a question mark.
	Rewrite string `json:"rewrite,omitempty"`

	Target
	Canary   *Canary  `json:"canary,omitempty"`
	Protocol Protocol `json:"protocol,omitempty"`
	// ConnectTimeout limits the connection to an endpoint; 0 means 5 s. ReadTimeout limits each wait for bytes from the
	// endpoint, and SendTimeout each wait until the endpoint accepts bytes; 0 means no limit.
	ConnectTimeout time.Duration `json:"connectTimeout,omitempty"`
	ReadTimeout    time.Duration `json:"readTimeout,omitempty"`
	SendTimeout    time.Duration `json:"sendTimeout,omitempty"`
	NoAccessLog    bool          `json:"noAccessLog,omitempty"`

	Filters *Filters `json:"filters,omitempty"`
	// Without Backends and without a redirect, the route of a listener answers 500.
	Backends []WeightedBackend `json:"backends,omitempty"`
	Limits   *Limits           `json:"limits,omitempty"`
}

// Target is a backend, and how its endpoint is chosen.
type Target struct {
	// Backend is a key of Config.Backends. A backend that is missing or has no endpoints answers 503.
	Backend  string    `json:"backend,omitempty"`
	Affinity *Affinity `json:"affinity,omitempty"`
}

// Protocol is the protocol between ingressd and an endpoint. Certificates of endpoints are not verified.
type Protocol string

// The protocols.
const (
	HTTP  Protocol = ""
	HTTPS Protocol = "HTTPS"
	GRPC  Protocol = "GRPC" // HTTP/2 without TLS
	GRPCS Protocol = "GRPCS"
	// AutoHTTP is HTTPS for the requests that came by HTTPS, and HTTP for the others.
	AutoHTTP Protocol = "AUTO_HTTP"
)

// BasicAuth demands a password (RFC 7617).
type BasicAuth struct {
	Realm string `json:"realm,omitempty"`
	// Users maps names to hashes as htpasswd writes them: bcrypt, $apr1$ or {SHA}.
	Users map[string]string `json:"users"`
}

// ExternalAuth asks another server about each request. 2xx admits the request, 401 and 403 refuse it, and any other
// answer gives 500. URL and SignIn may contain the nginx variables in Variables.
type ExternalAuth struct {
	URL string `json:"url"`
	// Addresses has the addresses of the Service that URL names. URL cannot lead to others in Options.ClusterNetworks.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// Method is the method of the question; empty means GET.
	Method string `json:"method,omitempty"`
	// SignIn is the URL to which a client is redirected after 401.
	SignIn string `json:"signIn,omitempty"`
	// Forward gives the client any status from 300 up, with its Location, instead of 500. The client never gets the answer's body,
	// because URL may lead to any machine of the network.
	Forward bool `json:"forward,omitempty"`
	// ResponseHeaders are removed from the client's request, and copied into it from the server's answer.
	ResponseHeaders []string `json:"responseHeaders,omitempty"`
	// Check, if set, replaces URL, Addresses, Method and SignIn.
	Check *AuthCheck `json:"check,omitempty"`
}

// AuthCheck asks a backend as the Gateway API's filter ExternalAuth does: with the request's method, host and query, and
// without a body. 200 admits the request, and the client gets any other answer.
type AuthCheck struct {
	// Backend and Verify are as in WeightedBackend.
	Backend string `json:"backend"`
	Verify  bool   `json:"verify,omitempty"`
	// PathPrefix is put before the request's path.
	PathPrefix string `json:"pathPrefix,omitempty"`
	// RequestHeaders are sent besides Authorization and the X-Forwarded-* headers.
	RequestHeaders []string `json:"requestHeaders,omitempty"`
}

// Redirect answers every request with a redirect. URL may contain the nginx variables in Variables.
type Redirect struct {
	URL  string `json:"url"`
	Code int    `json:"code"`
	// Rewrites means that URL treats groups and the query as Route.Rewrite does.
	Rewrites bool `json:"rewrites,omitempty"`
}

// Affinity keeps a client at one endpoint, by a cookie.
type Affinity struct {
	Cookie string `json:"cookie"`
	Path   string `json:"path,omitempty"`
	// MaxAge is the cookie's life; 0 means the browser's session.
	MaxAge time.Duration `json:"maxAge,omitempty"`
}

// Canary sends some of a route's requests to another backend. The first rule that decides wins: affinity (unless
// IgnoreAffinity), Header, Cookie, SourceRanges, Weight.
type Canary struct {
	Source Source `json:"source"`
	Target
	IgnoreAffinity bool `json:"ignoreAffinity,omitempty"`
	// Header selects the canary if it equals HeaderValue or, without HeaderValue, matches HeaderPattern (RE2). If neither
	// is set, the values "always" and "never" decide. If HeaderPattern is invalid, a request with the header goes to the
	// main backend.
	Header        string `json:"header,omitempty"`
	HeaderValue   string `json:"headerValue,omitempty"`
	HeaderPattern string `json:"headerPattern,omitempty"`
	// Cookie decides by the values "always" and "never".
	Cookie string `json:"cookie,omitempty"`
	// SourceRanges selects the canary for the clients in these networks.
	SourceRanges []netip.Prefix `json:"sourceRanges,omitempty"`
	// The canary gets Weight of WeightTotal of the remaining requests. WeightTotal is at least 100.
	Weight      int `json:"weight,omitempty"`
	WeightTotal int `json:"weightTotal"`
}

// Backend is a port of a Service.
type Backend struct {
	// Endpoints has "HOST:PORT", sorted: the ready endpoints or, if there are none, those that are terminating but
	// serving. HOST is an address, or the name of an ExternalName Service.
	Endpoints []string `json:"endpoints,omitempty"`
	// External marks an ExternalName Service. It cannot lead to a loopback or link-local address, to StatusPort, or to a
	// pod port of a Gateway in ingressd's own pods.
	External bool `json:"external,omitempty"`
	// TLS applies only to the routes that ask to verify the backend.
	TLS *BackendTLS `json:"tls,omitempty"`
}

// KeyPair is a certificate chain and its private key, in PEM.
type KeyPair struct {
	Certificate string `json:"certificate"`
	Key         string `json:"key"`
	// Names has the certificate's DNS names, in lower case and sorted.
	Names []string `json:"names,omitempty"`
	// Default marks the cluster's default certificate, under which the routes of all namespaces may be served.
	Default bool `json:"default,omitempty"`
}
