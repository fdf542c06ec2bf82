package proxy

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

// exchange is a request and its response. Its steps report whether the request goes on; if not, they have answered.
type exchange struct {
	proxy *Proxy

	// The parts are values, so that a request allocates them all at once. Each points only to parts above it.
	req       request
	sel       selection
	res       response
	auth      authenticator
	forwarder forwarder
}

func newExchange(p *Proxy, w http.ResponseWriter, r *http.Request) *exchange {
	x := &exchange{proxy: p}
	x.req = request{in: r, start: time.Now()}
	x.sel = selection{table: p.table.Load(), req: &x.req, key: p.key, intN: p.intN}
	x.res = response{ResponseWriter: w, server: &p.server, sel: &x.sel}
	x.auth = authenticator{proxy: p, req: &x.req, sel: &x.sel, res: &x.res}
	x.forwarder = forwarder{proxy: p, req: &x.req, sel: &x.sel, res: &x.res, auth: &x.auth, upload: upload{req: &x.req, res: &x.res}}
	return x
}

func (x *exchange) findRoute(socket *portID) bool {
	if x.req.in.Method == http.MethodConnect {
		return x.res.refuse(http.StatusMethodNotAllowed, nil)
	}
	if err := x.req.parseTarget(); err != nil {
		return x.res.refuse(http.StatusBadRequest, err)
	}
	if socket == nil && x.sel.table.config.Options.OnlyGateways {
		return x.res.dismiss(servedByGateway)
	}
	if socket != nil && !x.findListener(*socket) {
		return false
	}
	if x.sel.listener == nil {
		x.sel.site = x.sel.table.site(x.sel.classPrefix(), x.req.host)
	}
	var err error
	if x.sel.route, err = x.sel.routeOf(x.req.path); err != nil {
		return x.res.refuse(http.StatusBadRequest, err)
	}
	if x.sel.route == nil {
		return x.res.refuse(http.StatusNotFound, nil)
	}
	if x.sel.listener == nil && x.sel.isMisdirected() {
		return x.res.refuse(http.StatusMisdirectedRequest, errors.New("the connection has the certificate of another namespace"))
	}
	if unmerged, ok := urlpath.Unmerged(x.req.rawPath()); ok && preserves(unmerged, x.sel.route, x.sel.routeOf) {
		x.req.path = unmerged
	}
	if x.sel.bypassesProtection() {
		return x.res.refuse(http.StatusServiceUnavailable, errHiddenProtection)
	}
	if x.sel.onListener {
		x.sel.chooseShare()
	}
	x.sel.releaseTable()
	return true
}

// findListener sets the port and the listener of a request that came through a Gateway's socket. The listener stays nil if
// the Ingresses take the request.
func (x *exchange) findListener(id portID) bool {
	x.sel.port = x.sel.table.port(id)
	if x.sel.port == nil {
		return x.res.dismiss("the port no longer belongs to the Gateway")
	}
	x.sel.gateway = x.sel.port.portInfo
	l, ingresses := x.sel.table.owner(x.sel.port, x.req.host)
	protocol := routing.ListenerHTTP
	if id.kind == tlsPort {
		protocol = routing.ListenerHTTPS
		if validation, _ := server.Tag(x.req.in).(*routing.ClientValidation); validation != x.sel.port.validation {
			return x.res.dismiss("the validation of client certificates has changed")
		}
	}
	if l == nil && !ingresses {
		return x.res.refuse(http.StatusNotFound, nil)
	}
	// Another listener's connection may have had another certificate, so its requests must not reach this listener's routes.
	wrongProtocol := l != nil && l.Protocol != protocol
	if wrongProtocol || !x.sel.fitsServerName(l) {
		return x.res.refuse(http.StatusMisdirectedRequest, errors.New("the connection was made for another listener"))
	}
	x.sel.listener = l
	x.sel.onListener = l != nil
	return true
}

var errNoCertificate = errors.New("the Gateway demands a client certificate, which only its port 443 can check")

var errClientAddress = errors.New("the client's address is not allowed")

// admit applies the route's steps that precede forwarding, in the order that routing.Route gives.
func (x *exchange) admit() bool {
	r := x.sel.route
	switch {
	case r.unavailable != "":
		return x.res.refuse(http.StatusServiceUnavailable, errors.New(r.unavailable))
	case r.Invalid != "":
		return x.res.refuse(http.StatusInternalServerError, errors.New(r.Invalid))
	case !r.allows(x.req.client):
		return x.res.refuse(http.StatusForbidden, errClientAddress)
	case x.sel.redirectsToHTTPS() && x.req.scheme == "https": // a proxy has ended TLS, so a redirect would loop
		return x.res.refuse(http.StatusForbidden, errNoCertificate)
	case x.sel.redirectsToHTTPS():
		return x.res.redirect(http.StatusPermanentRedirect, "https://"+x.req.host+x.req.requestURI())
	case x.sel.isPreflight():
		x.res.begin(http.StatusNoContent, x.res.Header())
		x.res.WriteHeader(http.StatusNoContent)
		return false
	case r.BasicAuth != nil && !x.auth.checkPassword(), r.ExternalAuth != nil && !x.auth.askAuthServer():
		return false
	case x.sel.onListener && !x.admitShare():
		return false
	case r.Redirect != nil:
		location, err := x.sel.redirectURL()
		if errors.Is(err, errGroup) || errors.Is(err, urlpath.ErrTooLong) {
			return x.res.refuse(http.StatusBadRequest, err)
		}
		if err != nil {
			return x.res.refuse(http.StatusInternalServerError, err)
		}
		return x.res.redirect(r.Redirect.Code, location)
	case r.MaxBody > 0 && x.req.in.ContentLength > r.MaxBody:
		return x.res.refuse(http.StatusRequestEntityTooLarge, errTooLarge)
	}
	return true
}

// admitShare answers if a filter redirects, or if the backend is invalid.
func (x *exchange) admitShare() bool {
	for _, f := range x.sel.filters {
		if f.Redirect == nil {
			continue
		}
		location, err := x.sel.location(f.Redirect)
		if err != nil {
			return x.res.refuse(http.StatusBadRequest, err)
		}
		return x.res.redirect(cmp.Or(f.Redirect.Code, http.StatusFound), location)
	}
	if err := checkShare(x.sel.share); err != nil {
		return x.res.refuse(http.StatusInternalServerError, err)
	}
	return true
}

func contains(networks []netip.Prefix, ip netip.Addr) bool {
	return slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(ip) })
}

// record counts and logs the finished exchange.
func (x *exchange) record() {
	took := time.Since(x.req.start)
	if x.sel.route == nil {
		x.proxy.unrouted.Add(1)
	} else {
		x.sel.route.metrics.observe(x, took)
	}
	if x.sel.route.isLogged() {
		x.proxy.accessLog.add(x, took)
	}
}
