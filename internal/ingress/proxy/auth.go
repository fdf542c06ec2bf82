package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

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
	toService bool
	gateway   routing.Source
}

func (p *Proxy) authTransport(k authPoolKey) (*http.Transport, error) {
	return p.auth.get(k, func() (*http.Transport, error) {
		return p.newTransport(routing.HTTP, func(ctx context.Context, _, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, p.wait.connect)
			defer cancel()
			return p.dial(ctx, address, true)
		}), nil
	})
}

// reach keeps a connection out of the cluster's networks, except for the addresses of one Service, and out of the
// Gateways of a table. Its zero value allows everything.
type reach struct {
	table   *table
	exempt  *routing.Source // see checkGateways
	cluster []netip.Prefix
	service []netip.Addr
}

// reachKey is the key of a reach in the context of dial.
type reachKey struct{}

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
	return r.table.checkGateways(to, r.exempt)
}

func (x *exchange) checkPassword() bool {
	auth := x.route.BasicAuth
	var reason error
	if user, password, sent := x.in.BasicAuth(); sent {
		ok, err := x.proxy.passwords.Check(x.in.Context(), x.route.Source.Namespace, x.client, auth.Users, user, password)
		if err != nil {
			return x.refuse(http.StatusTooManyRequests, err)
		}
		if ok {
			return true
		}
		reason = errors.New("wrong user or password")
	}
	x.Header().Set("WWW-Authenticate", "Basic realm="+strconv.Quote(auth.Realm))
	return x.refuse(http.StatusUnauthorized, reason)
}

func (x *exchange) askAuthServer() bool {
	if x.route.ExternalAuth.Check != nil {
		return x.askAuthBackend()
	}
	res, err := x.authResponse() //nolint:bodyclose // authResponse closes the body
	if err != nil {
		return x.refuse(http.StatusInternalServerError, fmt.Errorf("external authentication: %w", err))
	}
	x.cookies = res.Header["Set-Cookie"]
	switch status := res.StatusCode; {
	case status/100 == 2:
		x.identity = res.Header
		return true
	case status == http.StatusUnauthorized && x.route.ExternalAuth.SignIn != "":
		location, err := x.signInURL()
		if err != nil {
			return x.refuse(http.StatusInternalServerError, err)
		}
		return x.redirect(http.StatusFound, location)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		x.Header()["Www-Authenticate"] = res.Header["Www-Authenticate"]
		return x.refuse(status, errors.New("refused by external authentication"))
	default:
		return x.refuse(http.StatusInternalServerError, fmt.Errorf("external authentication answered %d", status))
	}
}

// authResponse returns the answer of the authentication server, with its body closed.
func (x *exchange) authResponse() (*http.Response, error) {
	if x.in.Header.Get("X-Sent-From") == sentFrom {
		return nil, errAuthLoop
	}
	// A client that could choose the server's host or port would choose a server that admits everybody.
	host := x.route.host
	if strings.HasPrefix(host, "*") {
		host = ""
	}
	target, err := x.expand(x.route.ExternalAuth.URL, host, nil)
	if err != nil {
		return nil, err
	}
	var own routing.Source // the server may be behind the same Gateway
	if x.gateway != nil {
		own = x.gateway.Gateway
	}
	allowed := reach{table: x.table, exempt: &own, cluster: x.table.cluster, service: x.route.ExternalAuth.Addresses}
	ctx, cancel := context.WithTimeout(context.WithValue(x.in.Context(), reachKey{}, allowed), x.proxy.wait.auth)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, cmp.Or(x.route.ExternalAuth.Method, http.MethodGet), target, nil)
	if err != nil {
		return nil, errors.New("malformed URL or method") // err would log the client's query
	}
	req.Header = x.authHeader()
	transport, err := x.proxy.authTransport(authPoolKey{len(allowed.service) > 0, own})
	if err != nil {
		return nil, err
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	discard(res)
	return res, nil
}

// authHeader returns the client's headers, and a description of the request in the dialects of nginx and Traefik.
func (x *exchange) authHeader() http.Header {
	h := x.in.Header.Clone()
	for name := range strings.SplitSeq(strings.Join(h["Connection"], ","), ",") {
		h.Del(strings.TrimSpace(name)) // the backend will not get it either
	}
	for _, name := range []string{"Connection", "Upgrade", "Keep-Alive", "Te", "Expect", "Proxy-Authorization", "Proxy-Connection"} {
		h.Del(name)
	}
	x.setIdentity(h)
	x.setForwarding(h, false)
	uri := x.requestURI()
	h.Set("X-Original-Url", x.scheme+"://"+x.authority()+uri)
	h.Set("X-Original-Uri", uri)
	h.Set("X-Original-Method", x.in.Method)
	h.Set("X-Auth-Request-Redirect", uri)
	h.Set("X-Forwarded-Method", x.in.Method)
	h.Set("X-Forwarded-Uri", uri)
	h.Set("X-Sent-From", sentFrom)
	return h
}

// signInURL returns the route's SignIn, with the parameter rd for the way back.
func (x *exchange) signInURL() (string, error) {
	template := x.route.ExternalAuth.SignIn
	location, err := x.expand(template, x.authority(), nil)
	if strings.Contains(template, "?rd=") || strings.Contains(template, "&rd=") {
		return location, err
	}
	separator := "?"
	if strings.Contains(location, "?") {
		separator = "&"
	}
	return location + separator + "rd=" + url.QueryEscape(x.scheme+"://"+x.authority()+x.requestURI()), err
}

// expand replaces routing.Variables in a URL, and $1 to $9 unless groups is nil.
// Within the URL's own host, the variables that name a host stand for host, which must not be empty then, and other
// values that a client chooses are errors.
func (x *exchange) expand(template, host string, groups []string) (string, error) {
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(template, "$")
		out.WriteString(before)
		if !found {
			return out.String(), nil
		}
		if groups != nil && rest != "" && '1' <= rest[0] && rest[0] <= '9' {
			value, err := group(groups, int(rest[0]-'0'), out.String())
			if err != nil {
				return "", err
			}
			out.WriteString(value)
			template = rest[1:]
			continue
		}
		var name string
		name, template = cutVariable(rest)
		value, known := x.variable(name)
		if !known {
			value = "$" + rest[:len(rest)-len(template)]
		} else if endsInAuthority(out.String()) && name != "scheme" && name != "request_uri" {
			if !strings.HasSuffix(name, "host") || host == "" {
				return "", fmt.Errorf("$%s would let the client choose the host of the URL; write the host out", name)
			}
			if name != "host" {
				value = host
			}
		}
		if name == "request_uri" && (out.Len() == 0 || out.String() == "/") { // two slashes would begin a host
			out.Reset()
			value = "/" + strings.TrimLeft(value, "/")
		}
		out.WriteString(value)
	}
}

// cutVariable splits the text after a dollar sign.
func cutVariable(text string) (name, rest string) {
	if name, rest, ok := strings.Cut(text, "}"); ok && strings.HasPrefix(name, "{") {
		return name[1:], rest
	}
	rest = strings.TrimLeftFunc(text, func(c rune) bool { return isAlphanumeric(c) || c == '_' })
	return text[:len(text)-len(rest)], rest
}

// endsInAuthority reports whether the start of a URL has not reached its path or query yet.
func endsInAuthority(start string) bool {
	if i := strings.IndexAny(start, "/?#"); i >= 0 && strings.HasPrefix(start[i:], "//") {
		start = start[i+2:]
	}
	return !strings.ContainsAny(start, "/?#")
}

func (x *exchange) variable(name string) (value string, known bool) {
	switch name {
	case "scheme":
		return x.scheme, true
	case "host":
		return x.host, true
	case "http_host", "best_http_host":
		return x.authority(), true
	case "request_uri":
		return x.requestURI(), true
	case "escaped_request_uri":
		return url.QueryEscape(x.requestURI()), true
	case "request_method":
		return x.in.Method, true
	case "remote_addr":
		return x.client.String(), true
	}
	return "", false
}
