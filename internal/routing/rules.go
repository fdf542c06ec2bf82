package routing

import (
	"net/textproto"
	"time"
)

// Conditions are what a request must fulfil, besides the path, to match a route. All must hold.
type Conditions struct {
	// GRPC demands a gRPC request. ingressd's own refusals on such a route are gRPC statuses.
	GRPC   bool   `json:"grpc,omitempty"`
	Method string `json:"method,omitempty"`
	// Headers have canonical names. The values of a repeated header are joined by commas.
	Headers []ValueMatch `json:"headers,omitempty"`
	// Query is compared with the first value of each parameter, decoded.
	Query []ValueMatch `json:"query,omitempty"`
}

// ValueMatch demands a header or a query parameter.
type ValueMatch struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// Regexp means that Value is an expression; see FullRegexp.
	Regexp bool `json:"regexp,omitempty"`
}

// WeightedBackend gets a share of a route's requests or connections.
type WeightedBackend struct {
	// A client with a valid affinity cookie of any of a route's backends stays with that backend.
	Target
	// Weight is positive.
	Weight int `json:"weight"`
	// Protocol is HTTP or GRPC, which is HTTP/2 for any kind of request. With Verify, it is HTTPS or GRPCS.
	Protocol Protocol `json:"protocol,omitempty"`
	// Verify checks the endpoint by Backend.TLS. If that is nil, the share answers 500.
	Verify bool `json:"verify,omitempty"`
	// Filters apply after the route's filters.
	Filters *Filters `json:"filters,omitempty"`
	// Invalid is the reason for which the share answers 500, or closes its connections.
	Invalid string `json:"invalid,omitempty"`
}

// BackendTLS says how the certificates of a backend's endpoints are verified.
type BackendTLS struct {
	// ServerName is sent in the handshake. The certificate must be valid for it, unless DNSNames or URIs are set: then
	// the certificate must be valid for one of those.
	ServerName string   `json:"serverName"`
	DNSNames   []string `json:"dnsNames,omitempty"`
	URIs       []string `json:"uris,omitempty"`
	// CAs has the trusted certificates in PEM. With SystemCAs, those of the system are trusted instead.
	CAs       string `json:"cas,omitempty"`
	SystemCAs bool   `json:"systemCAs,omitempty"`
	// ClientKeyPairs has the keys in Config.KeyPairs of the Gateways' client certificates that the endpoints may be shown.
	ClientKeyPairs []string `json:"clientKeyPairs,omitempty"`
}

// Filters change a request and its response, as the filters of the Gateway API do. CORS answers a preflight request
// before authentication, since browsers send no credentials with it. The headers of an authentication server are set
// after RequestHeaders.
type Filters struct {
	RequestHeaders  *HeaderChanges `json:"requestHeaders,omitempty"`
	ResponseHeaders *HeaderChanges `json:"responseHeaders,omitempty"`
	Redirect        *URLRedirect   `json:"redirect,omitempty"`
	Rewrite         *URLChange     `json:"rewrite,omitempty"`
	Mirrors         []Mirror       `json:"mirrors,omitempty"`
	CORS            *CORS          `json:"cors,omitempty"`
}

// HeaderChanges are applied in the order Set, Add, Remove. Names are canonical, and values are valid in HTTP. The headers
// that frame a message or a connection, such as Content-Length, do not occur. In a request, Set may have Host.
type HeaderChanges struct {
	Set    []Header `json:"set,omitempty"`
	Add    []Header `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"`
}

// IsFraming reports whether a header delimits a message or controls a connection.
func IsFraming(name string) bool {
	switch textproto.CanonicalMIMEHeaderKey(name) {
	case "Content-Length", "Transfer-Encoding", "Trailer", "Te", "Connection", "Proxy-Connection", "Keep-Alive", "Upgrade":
		return true
	}
	return false
}

// Header is a field of a request or a response.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// URLChange replaces parts of a request's URL. The query stays, unless Path has a query.
type URLChange struct {
	// Hostname is empty to keep the host.
	Hostname string `json:"hostname,omitempty"`
	// Path is nil to keep the path. With Prefix, it replaces only what the route's Prefix has matched.
	Path   *string `json:"path,omitempty"`
	Prefix bool    `json:"prefix,omitempty"`
}

// URLRedirect answers with a redirect to the changed URL of the request. The default port of the scheme is left out.
type URLRedirect struct {
	URLChange
	// Scheme is empty to keep the request's scheme.
	Scheme string `json:"scheme,omitempty"`
	// Port is 0 for the default port of Scheme or, if Scheme is empty, for Port.Number.
	Port uint16 `json:"port,omitempty"`
	Code int    `json:"code"`
}

// Mirror copies Numerator of Denominator requests to a backend, and discards the responses. It never delays a request:
// a copy that does not fit into a bounded buffer is dropped.
type Mirror struct {
	// Backend, Protocol and Verify are as in WeightedBackend.
	Backend     string   `json:"backend"`
	Protocol    Protocol `json:"protocol,omitempty"`
	Verify      bool     `json:"verify,omitempty"`
	Numerator   int      `json:"numerator"`
	Denominator int      `json:"denominator"`
}

// CORS has the fields of the Gateway API's HTTPCORSFilter, with their wildcards.
type CORS struct {
	AllowOrigins     []string `json:"allowOrigins,omitempty"`
	AllowCredentials bool     `json:"allowCredentials,omitempty"`
	AllowMethods     []string `json:"allowMethods,omitempty"`
	AllowHeaders     []string `json:"allowHeaders,omitempty"`
	ExposeHeaders    []string `json:"exposeHeaders,omitempty"`
	// MaxAge is in seconds.
	MaxAge int `json:"maxAge,omitempty"`
}

// Limits bound the time and the attempts of a request. A timeout of 0 means no limit; one that passes answers 504.
type Limits struct {
	// Request limits the whole exchange, and Attempt each request to an endpoint.
	Request time.Duration `json:"request,omitempty"`
	Attempt time.Duration `json:"attempt,omitempty"`
	// A request is repeated up to Retries times after a failed connection or one of RetryCodes, at least Backoff later.
	// A request whose body does not fit into a bounded buffer is not repeated.
	Retries    int           `json:"retries,omitempty"`
	RetryCodes []int         `json:"retryCodes,omitempty"`
	Backoff    time.Duration `json:"backoff,omitempty"`
}
