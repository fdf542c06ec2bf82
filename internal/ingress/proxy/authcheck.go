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
func (a *authenticator) askAuthBackend() bool {
	res, body, err := a.checkResponse() //nolint:bodyclose // checkResponse closes the body
	if err != nil {
		return a.res.refuse(http.StatusInternalServerError, fmt.Errorf("external authentication: %w", err))
	}
	maps.DeleteFunc(res.Header, func(name string, _ []string) bool { return routing.IsFraming(name) })
	a.res.cookies = res.Header["Set-Cookie"]
	if res.StatusCode == http.StatusOK {
		a.identity = res.Header
		return true
	}
	a.res.err = errors.New("refused by external authentication")
	if a.sel.wantsGRPCStatus() {
		if res.StatusCode == http.StatusUnauthorized {
			return a.res.refuse(res.StatusCode, a.res.err)
		}
		return a.res.refuse(http.StatusForbidden, a.res.err)
	}
	a.res.Header()["Content-Type"] = nil // or net/http guesses one
	maps.Copy(a.res.Header(), res.Header)
	a.res.begin(res.StatusCode, a.res.Header())
	a.res.WriteHeader(res.StatusCode)
	_, _ = a.res.Write(body) // fails only if the client is gone, or the status allows no body
	return false
}

// checkResponse returns the answer of the authentication backend, with its body read and closed.
func (a *authenticator) checkResponse() (*http.Response, []byte, error) {
	check := a.sel.route.ExternalAuth.Check
	if a.req.in.Header.Get("X-Sent-From") == sentFrom {
		return nil, nil, errAuthLoop
	}
	b := a.sel.backend(check.Backend)
	method, err := connectMethodFor(b, a.sel.gateway, routing.HTTP, check.Verify)
	if err != nil {
		return nil, nil, err
	}
	prefix, err := urlpath.Parse("/" + check.PathPrefix)
	if err != nil {
		return nil, nil, err
	}
	req := &http.Request{
		Method: a.req.in.Method,
		URL:    &url.URL{Opaque: strings.TrimSuffix(prefix.Escaped, "/") + a.req.path.Escaped, RawQuery: a.req.in.URL.RawQuery},
		Host:   a.req.authority(),
		Header: a.authHeader(),
	}
	maps.DeleteFunc(req.Header, func(name string, _ []string) bool {
		listed := slices.ContainsFunc(check.RequestHeaders, func(wanted string) bool { return strings.EqualFold(wanted, name) })
		alwaysSent := isForwarding(name) || name == "Authorization" || name == "X-Sent-From"
		return !listed && !alwaysSent
	})
	ctx, cancel := context.WithTimeout(a.req.in.Context(), a.proxy.wait.auth)
	defer cancel()
	res, err := a.proxy.send(req.WithContext(ctx), b, method, a.sel.route.Source.Namespace)
	if err != nil {
		return nil, nil, err
	}
	defer res.Body.Close()
	if res.StatusCode < http.StatusOK {
		return nil, nil, fmt.Errorf("the server answered %d", res.StatusCode)
	}
	if isGRPCAnswer(res) {
		return nil, nil, errGRPCAnswer
	}
	body, err := io.ReadAll(io.LimitReader(res.Body, maxAuthBody))
	return res, body, err
}

// identityHeaders returns the names of the headers that only external authentication may set. As the Gateway API says, a
// check without a list passes on all headers of the answer; those that describe the answer itself are left out.
func (a *authenticator) identityHeaders() []string {
	auth := a.sel.route.ExternalAuth
	if auth.Check == nil || len(auth.ResponseHeaders) > 0 {
		return auth.ResponseHeaders
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(a.identity)), func(name string) bool {
		return strings.HasPrefix(name, "Content-") || name == "Date" || name == "Host" || name == "Set-Cookie"
	})
}

// setIdentity replaces the headers that only external authentication may set.
func (a *authenticator) setIdentity(h http.Header) {
	names := a.identityHeaders()
	if len(names) == 0 {
		return
	}
	reserved := make(map[string]bool, len(names)) // both the answer and the request can have thousands of headers
	for _, name := range names {
		reserved[cgiName(name)] = true
	}
	maps.DeleteFunc(h, func(sent string, _ []string) bool { return reserved[cgiName(sent)] })
	for _, name := range names {
		if values := a.identity.Values(name); len(values) > 0 && !routing.IsFraming(name) {
			h[http.CanonicalHeaderKey(name)] = values
		}
	}
}
