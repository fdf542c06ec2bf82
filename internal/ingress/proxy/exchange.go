package proxy

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

// exchange is a request and its response. Its steps report whether the request goes on; if not, they have answered.
type exchange struct {
	http.ResponseWriter
	proxy *Proxy
	table *table
	in    *http.Request
	start time.Time

	client       netip.Addr
	fromProxy    bool // the peer is a trusted proxy
	forwardedFor string
	scheme       string

	host, port string // the port is empty unless the client named it
	path       urlpath.Path
	site       site
	route      *route

	gateway     *port     // nil on the ports of the Ingresses
	listener    *listener // nil for an Ingress
	share       *routing.WeightedBackend
	filters     []*routing.Filters // of the route, then of share
	filterSlots [2]*routing.Filters

	identity http.Header // the answer of external authentication
	cookies  []string    // for the client

	toCanary  bool
	backend   *backend
	endpoint  *endpoint
	timeouts  *timeouts   // nil if the route has none
	bodyRead  atomic.Bool // to its end
	bodyBegun atomic.Bool
	received  atomic.Int64

	cancelUpload context.CancelFunc // nil unless the request has a body and the endpoint speaks HTTP/2

	requestDeadline, attemptDeadline deadline
	recording                        *recording
	awaitingBody                     int // the number of mirrors that need the recording

	status int
	length int64 // announced by the endpoint
	sent   int64
	err    error // for the access log
}

// Write implements http.ResponseWriter.
func (x *exchange) Write(p []byte) (int, error) {
	n, err := x.ResponseWriter.Write(p)
	x.sent += int64(n)
	return n, err
}

// Unwrap serves http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// beginResponse adds the headers that every response needs, and applies the filters to h.
func (x *exchange) beginResponse(status int, h http.Header) {
	x.status = status
	x.filterResponse(h)
	if len(x.cookies) > 0 {
		x.Header()["Set-Cookie"] = x.cookies
	}
	if x.proxy.server.Draining() && status != http.StatusSwitchingProtocols {
		x.Header().Set("Connection", "close")
	}
}

// refuse answers with a status, and returns false. Only the access log gets the reason.
func (x *exchange) refuse(status int, reason error) bool {
	x.err = reason
	x.beginResponse(status, x.Header())
	if x.wantsGRPCStatus() {
		x.refuseGRPC(status)
	} else {
		http.Error(x, strconv.Itoa(status)+" "+http.StatusText(status), status)
	}
	return false
}

func (x *exchange) redirect(status int, location string) bool {
	x.Header().Set("Location", location)
	return x.refuse(status, nil)
}

func (x *exchange) findRoute(socket *portID) bool {
	if x.in.Method == http.MethodConnect {
		return x.refuse(http.StatusMethodNotAllowed, nil)
	}
	if err := x.parseTarget(); err != nil {
		return x.refuse(http.StatusBadRequest, err)
	}
	if socket != nil && !x.findListener(*socket) {
		return false
	}
	if x.listener == nil {
		x.site = x.table.site(x.host)
	}
	var err error
	if x.route, err = x.routeOf(x.path); err != nil {
		return x.refuse(http.StatusBadRequest, err)
	}
	if x.route == nil {
		return x.refuse(http.StatusNotFound, nil)
	}
	if x.listener == nil && x.isMisdirected() {
		return x.refuse(http.StatusMisdirectedRequest, errors.New("the connection has the certificate of another namespace"))
	}
	if unmerged, ok := urlpath.Unmerged(x.rawPath()); ok && preserves(unmerged, x.route, x.routeOf) {
		x.path = unmerged
	}
	return true
}

func (x *exchange) routeOf(path urlpath.Path) (*route, error) {
	if x.listener == nil {
		return x.site.route(path)
	}
	m := matcher{listener: x.listener, name: x.host, request: x.in}
	return m.route(path)
}

// isMisdirected lets HTTP/1 ask for another host than TLS did: browsers never do that, but proxies in front of us may.
func (x *exchange) isMisdirected() bool {
	name, overTLS := server.ServerName(x.in)
	return overTLS && (x.in.ProtoMajor == 2 || name == x.host) && x.table.isMisdirected(name, x.host, x.route)
}

// rawPath returns the path as it was sent.
func (x *exchange) rawPath() string {
	if raw := x.in.URL.RawPath; raw != "" {
		return raw
	}
	return cmp.Or(x.in.URL.EscapedPath(), "/")
}

func (x *exchange) parseTarget() (err error) {
	u := x.in.URL
	// HTTP/2 can carry a space in the query, which would split the request line of HTTP/1.
	if u.Opaque != "" || strings.ContainsAny(u.RawQuery, " #") || !isWord(x.in.Method) {
		return errors.New("malformed request line")
	}
	if x.host, x.port, err = parseHost(x.in.Host); err != nil {
		return err
	}
	x.path, err = urlpath.Parse(x.rawPath())
	return err
}

var errHost = errors.New("malformed host")

// parseHost returns the name in lower case and without a final dot, and the port. HTTP/1.0 may send no host.
func parseHost(authority string) (name, port string, err error) {
	name = authority
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, ']') {
		name = authority[:colon]
		port = authority[colon+1:]
		if _, err := strconv.ParseUint(cmp.Or(port, "0"), 10, 16); err != nil {
			return "", "", errHost
		}
	}
	if strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") {
		if ip, err := netip.ParseAddr(name[1 : len(name)-1]); err != nil || !ip.Is6() || ip.Zone() != "" {
			return "", "", errHost
		}
	} else if authority != "" {
		name = strings.TrimSuffix(name, ".")
		for label := range strings.SplitSeq(name, ".") {
			if !isWord(label) {
				return "", "", errHost
			}
		}
	}
	return strings.ToLower(name), port, nil
}

// isWord reports whether text consists of one or more letters, digits, hyphens and underscores.
func isWord(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(c rune) bool { return !isAlphanumeric(c) && c != '-' && c != '_' })
}

func isAlphanumeric(c rune) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
}

func (x *exchange) authority() string {
	if x.port == "" {
		return x.host
	}
	return x.host + ":" + x.port
}

// requestURI returns the normalised path and the query.
func (x *exchange) requestURI() string { return x.withQuery(x.path.Escaped) }

func (x *exchange) withQuery(path string) string {
	if x.in.URL.RawQuery == "" {
		return path
	}
	return path + "?" + x.in.URL.RawQuery
}

var errClientAddress = errors.New("the client's address is not allowed")

// admit applies the route's steps that precede forwarding, in the order that routing.Route gives.
func (x *exchange) admit() bool {
	r := x.route
	if x.listener != nil {
		x.chooseShare()
	}
	switch {
	case r.unavailable != "":
		return x.refuse(http.StatusServiceUnavailable, errors.New(r.unavailable))
	case r.Invalid != "":
		return x.refuse(http.StatusInternalServerError, errors.New(r.Invalid))
	case !r.allows(x.client):
		return x.refuse(http.StatusForbidden, errClientAddress)
	case r.RedirectToHTTPS && x.scheme != "https" && !x.isChallenge():
		return x.redirect(http.StatusPermanentRedirect, "https://"+x.host+x.requestURI())
	case x.isPreflight():
		x.beginResponse(http.StatusNoContent, x.Header())
		x.WriteHeader(http.StatusNoContent)
		return false
	case r.BasicAuth != nil && !x.checkPassword(), r.ExternalAuth != nil && !x.askAuthServer():
		return false
	case x.listener != nil && !x.admitShare():
		return false
	case r.Redirect != nil:
		location, err := x.redirectURL()
		if errors.Is(err, errGroup) {
			return x.refuse(http.StatusBadRequest, err)
		}
		if err != nil {
			return x.refuse(http.StatusInternalServerError, err)
		}
		return x.redirect(r.Redirect.Code, location)
	case r.MaxBody > 0 && x.in.ContentLength > r.MaxBody:
		return x.refuse(http.StatusRequestEntityTooLarge, errTooLarge)
	}
	return true
}

// isChallenge reports whether every reading of the path belongs to ACME's HTTP-01.
func (x *exchange) isChallenge() bool {
	return strings.HasPrefix(x.path.Decoded, "/.well-known/acme-challenge/") && !x.path.Irregular()
}

func contains(networks []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(ip) })
}

// record counts and logs the finished exchange.
func (x *exchange) record() {
	took := time.Since(x.start)
	if x.route == nil {
		x.proxy.unrouted.Add(1)
	} else {
		x.route.metrics.observe(x, took)
	}
	if x.route == nil || !x.route.NoAccessLog {
		x.proxy.accessLog.add(x, took)
	}
}
