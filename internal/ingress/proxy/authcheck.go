package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

const maxAuthBody = 64 << 10

// askAuthBackend applies the route's routing.AuthCheck.
func (x *exchange) askAuthBackend() bool {
	res, body, err := x.checkResponse() //nolint:bodyclose // checkResponse closes the body
	if err != nil {
		return x.refuse(http.StatusInternalServerError, fmt.Errorf("external authentication: %w", err))
	}
	maps.DeleteFunc(res.Header, func(name string, _ []string) bool { return routing.IsFraming(name) })
	x.cookies = res.Header["Set-Cookie"]
	if res.StatusCode == http.StatusOK {
		x.identity = res.Header
		return true
	}
	x.err = errors.New("refused by external authentication")
	if x.wantsGRPCStatus() {
		if res.StatusCode == http.StatusUnauthorized {
			return x.refuse(res.StatusCode, x.err)
		}
		return x.refuse(http.StatusForbidden, x.err)
	}
	x.Header()["Content-Type"] = nil // or net/http guesses one
	maps.Copy(x.Header(), res.Header)
	x.beginResponse(res.StatusCode, x.Header())
	x.WriteHeader(res.StatusCode)
	_, _ = x.Write(body) // fails only if the client is gone, or the status allows no body
	return false
}

// checkResponse returns the answer of the authentication backend, with its body read and closed.
func (x *exchange) checkResponse() (*http.Response, []byte, error) {
	check := x.route.ExternalAuth.Check
	if x.in.Header.Get("X-Sent-From") == sentFrom {
		return nil, nil, errAuthLoop
	}
	b := x.table.backends[check.Backend]
	method, err := x.table.connectMethodFor(b, x.gateway, routing.HTTP, check.Verify)
	if err != nil {
		return nil, nil, err
	}
	prefix, err := urlpath.Parse("/" + check.PathPrefix)
	if err != nil {
		return nil, nil, err
	}
	req := &http.Request{
		Method: x.in.Method,
		URL:    &url.URL{Opaque: strings.TrimSuffix(prefix.Escaped, "/") + x.path.Escaped, RawQuery: x.in.URL.RawQuery},
		Host:   x.authority(),
		Header: x.authHeader(),
	}
	maps.DeleteFunc(req.Header, func(name string, _ []string) bool {
		listed := slices.ContainsFunc(check.RequestHeaders, func(wanted string) bool { return strings.EqualFold(wanted, name) })
		return !listed && !isForwarding(name) && name != "Authorization" && name != "X-Sent-From"
	})
	ctx, cancel := context.WithTimeout(x.in.Context(), x.proxy.wait.auth)
	defer cancel()
	res, err := x.proxy.send(req.WithContext(ctx), b, method)
	if err != nil {
		return nil, nil, err
	}
	defer res.Body.Close()
	if res.StatusCode < http.StatusOK {
		return nil, nil, fmt.Errorf("the server answered %d", res.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(res.Body, maxAuthBody))
	return res, body, err
}

// identityHeaders returns the names of the headers that only external authentication may set. As the Gateway API says, a
// check without a list passes on all headers of the answer; those that describe the answer itself are left out.
func (x *exchange) identityHeaders() []string {
	auth := x.route.ExternalAuth
	if auth.Check == nil || len(auth.ResponseHeaders) > 0 {
		return auth.ResponseHeaders
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(x.identity)), func(name string) bool {
		return strings.HasPrefix(name, "Content-") || name == "Date" || name == "Host" || name == "Set-Cookie"
	})
}
