package proxy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/dscp"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	authTimeout = 30 * time.Second
	// sentFrom marks our requests to authentication servers.
	sentFrom = "wherry-ingress"
)

var errAuthLoop = errors.New("the URL leads to a route that needs external authentication itself; use the URL of a Service")

// authPoolKey separates the connections to the servers of external authentication. A connection that one route was allowed to
// open must not serve a route that has merely arrived at the same name, as by $host, or through another Gateway.
type authPoolKey struct {
	service serviceID
	gateway routing.Source
}

// serviceID is a digest of the addresses in the cluster that a route's auth-url may reach.
type serviceID [sha256.Size]byte

func newServiceID(addresses []netip.Addr) serviceID {
	var text []byte
	for _, a := range addresses {
		text = append(a.AppendTo(text), ' ')
	}
	return sha256.Sum256(text)
}

func (p *Proxy) authTransport(k authPoolKey) (*http.Transport, error) {
	return p.auth.get(k, func() (*http.Transport, error) {
		return p.newTransport(routing.HTTP, func(ctx context.Context, _, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, p.wait.connect)
			defer cancel()
			return dialAuthServer(ctx, address, func(to string) (net.Conn, error) { return p.dialHTTP(ctx, to, true) })
		}), nil
	})
}

// dialAuthServer falls back on the route's addresses for a name NAME.NAMESPACE.svc that does not resolve: the cluster's DNS shows the
// Services of a Compose project only to that project.
func dialAuthServer(ctx context.Context, address string, dial func(string) (net.Conn, error)) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	conn, err := dial(address)
	var unresolved *net.DNSError
	labels := strings.Split(host, ".")
	if !errors.As(err, &unresolved) || len(labels) < 3 || labels[2] != "svc" {
		return conn, err
	}
	allowed, _ := ctx.Value(reachKey{}).(reach)
	for _, a := range allowed.service {
		if conn, err = dial(net.JoinHostPort(a.String(), port)); err == nil {
			break
		}
	}
	return conn, err
}

// reach keeps a connection out of the cluster's networks, except for the addresses of one Service, and out of the
// Gateways of the current table. Its zero value allows everything.
type reach struct {
	table   *atomic.Pointer[table]
	exempt  *routing.Source // see checkGateways
	cluster []netip.Prefix
	service []netip.Addr
	// anonymous means that a connection to an address outside cluster gets dscp.Anonymous.
	anonymous bool
}

// reachKey is the key of a reach in the context of dial.
type reachKey struct{}

// control is the Control function of a net.Dialer.
func (r reach) control(network, address string, socket syscall.RawConn) error {
	if err := cmp.Or(r.check(address), checkDestination(address)); err != nil {
		return err
	}
	// check admits only the Service within the cluster's networks. Its other addresses may be a node's, with the ports of all namespaces.
	if !r.anonymous || contains(r.cluster, parseAddress(address)) {
		return nil
	}
	return dscp.MarkAnonymous(network, socket)
}

func (r reach) check(address string) error {
	if to := parseAddress(address); contains(r.cluster, to) && !slices.Contains(r.service, to) {
		return errors.New("the URL leads to a pod or a cluster IP; name the Service as NAME.NAMESPACE.svc")
	}
	if r.table == nil {
		return nil
	}
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	return r.table.Load().checkGateways(to, r.exempt)
}

func (r reach) homeZone() string {
	if r.table == nil {
		return ""
	}
	return r.table.Load().config.Options.Zone
}

// authenticator applies a route's basic and external authentication to a request. Its checks report whether the request goes on;
// if not, they have answered.
type authenticator struct {
	proxy *Proxy
	req   *request
	sel   *selection
	res   *response

	identity http.Header // the answer of external authentication
}

func (a *authenticator) checkPassword() bool {
	auth := a.sel.route.BasicAuth
	var reason error
	if user, password, sent := a.req.in.BasicAuth(); sent {
		ok, err := a.proxy.passwords.Check(a.req.in.Context(), a.sel.route.Source.Namespace, a.req.client, auth.Users, user, password)
		if err != nil {
			return a.res.refuse(http.StatusTooManyRequests, err)
		}
		if ok {
			return true
		}
		reason = errors.New("wrong user or password")
	}
	a.res.Header().Set("WWW-Authenticate", "Basic realm="+strconv.Quote(auth.Realm))
	return a.res.refuse(http.StatusUnauthorized, reason)
}

func (a *authenticator) askAuthServer() bool {
	if a.sel.route.ExternalAuth.Check != nil {
		return a.askAuthBackend()
	}
	res, err := a.authResponse() //nolint:bodyclose // authResponse closes the body
	if err != nil {
		return a.res.refuse(http.StatusInternalServerError, fmt.Errorf("external authentication: %w", err))
	}
	a.res.cookies = res.Header["Set-Cookie"]
	switch status := res.StatusCode; {
	case status/100 == 2:
		a.identity = res.Header
		return true
	case status == http.StatusUnauthorized && a.sel.route.ExternalAuth.SignIn != "":
		location, err := a.signInURL()
		if err != nil {
			return a.res.refuse(http.StatusInternalServerError, err)
		}
		return a.res.redirect(http.StatusFound, location)
	case a.sel.route.ExternalAuth.Forward && status >= http.StatusMultipleChoices:
		a.res.Header()["Location"] = res.Header["Location"]
		fallthrough
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		a.res.Header()["Www-Authenticate"] = res.Header["Www-Authenticate"]
		return a.res.refuse(status, errors.New("refused by external authentication"))
	default:
		return a.res.refuse(http.StatusInternalServerError, fmt.Errorf("external authentication answered %d", status))
	}
}

// authResponse returns the answer of the authentication server, with its body closed.
func (a *authenticator) authResponse() (*http.Response, error) {
	if a.req.in.Header.Get("X-Sent-From") == sentFrom {
		return nil, errAuthLoop
	}
	// A client that could choose the server's host or port would choose a server that admits everybody.
	host := a.sel.route.host
	if strings.HasPrefix(host, "*") {
		host = ""
	}
	target, err := a.req.expand(a.sel.route.ExternalAuth.URL, host, nil)
	if err != nil {
		return nil, err
	}
	var own routing.Source // the server may be behind the same Gateway
	if a.sel.gateway != nil {
		own = a.sel.gateway.id.gateway
	}
	cluster := a.proxy.table.Load().cluster
	allowed := reach{table: &a.proxy.table, exempt: &own, cluster: cluster, service: a.sel.route.ExternalAuth.Addresses, anonymous: true}
	ctx, cancel := context.WithTimeout(context.WithValue(a.req.in.Context(), reachKey{}, allowed), a.proxy.wait.auth)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, cmp.Or(a.sel.route.ExternalAuth.Method, http.MethodGet), target, nil)
	if err != nil {
		return nil, errors.New("malformed URL or method") // err would log the client's query
	}
	req.Header = a.authHeader()
	if server, _, err := parseHost(req.Host); err == nil { // the ingress refuses any other host
		req.Header.Set(sealHeader, sealOf(a.sel.key, server, req.Header))
	}
	transport, err := a.proxy.authTransport(authPoolKey{a.sel.route.authService, own})
	if err != nil {
		return nil, err
	}
	res, err := roundTrip(transport, withDialContext(req), a.sel.route.Source.Namespace)
	if err != nil {
		return nil, err
	}
	discard(res)
	if isGRPCAnswer(res) {
		return nil, errGRPCAnswer
	}
	return res, nil
}

// authHeader returns the client's headers, and a description of the request in the dialects of nginx and Traefik.
func (a *authenticator) authHeader() http.Header {
	h := a.req.in.Header.Clone()
	for name := range connectionNames(a.req.in.Header) {
		h.Del(name) // the backend will not get it either
	}
	for _, name := range hopByHop {
		h.Del(name)
	}
	a.setIdentity(h)
	a.sel.setForwarding(h, false)
	uri := a.req.requestURI()
	h.Set("X-Original-Url", a.req.scheme+"://"+a.req.authority()+uri)
	h.Set("X-Original-Uri", uri)
	h.Set("X-Original-Method", a.req.in.Method)
	h.Set("X-Auth-Request-Redirect", uri)
	h.Set("X-Forwarded-Method", a.req.in.Method)
	h.Set("X-Forwarded-Uri", uri)
	h.Set("X-Sent-From", sentFrom)
	return h
}

// signInURL returns the route's SignIn, with the parameter rd for the way back.
func (a *authenticator) signInURL() (string, error) {
	template := a.sel.route.ExternalAuth.SignIn
	location, err := a.req.expand(template, a.req.authority(), nil)
	if strings.Contains(template, "?rd=") || strings.Contains(template, "&rd=") {
		return location, err
	}
	separator := "?"
	if strings.Contains(location, "?") {
		separator = "&"
	}
	return location + separator + "rd=" + url.QueryEscape(a.req.scheme+"://"+a.req.authority()+a.req.requestURI()), err
}
