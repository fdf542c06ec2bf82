package proxy

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

type canary struct {
	*routing.Canary
	pattern *expression // nil if HeaderPattern is invalid
}

func newCanary(spec *routing.Canary) *canary {
	if spec == nil {
		return nil
	}
	c := &canary{Canary: spec}
	if spec.HeaderPattern != "" {
		c.pattern, _ = newExpression(regexp.Compile(spec.HeaderPattern)) // the control plane reports the error
	}
	return c
}

// choosesCanary reports whether the request goes to the route's canary.
func (x *exchange) choosesCanary() bool {
	c := x.route.canary
	if c == nil || !x.site.admits(c.Source) {
		return false
	}
	if !c.IgnoreAffinity {
		if x.affinity(x.route.Target) != "" {
			return false
		}
		if x.affinity(c.Target) != "" {
			return true
		}
	}
	if chosen, decided := c.byHeader(x.in.Header); decided {
		return chosen
	}
	if cookie, err := x.in.Cookie(c.Cookie); err == nil && (cookie.Value == "always" || cookie.Value == "never") {
		return cookie.Value == "always"
	}
	return contains(c.SourceRanges, x.client) || x.proxy.intN(max(c.WeightTotal, 100)) < c.Weight
}

func (c *canary) byHeader(h http.Header) (chosen, decided bool) {
	value := cmp.Or(h.Get(c.Header), h.Get(strings.ReplaceAll(c.Header, "_", "-")))
	switch {
	case value == "":
		return false, false
	case c.HeaderValue != "":
		return true, value == c.HeaderValue
	case c.pattern != nil:
		var m meter
		matched := m.matches(c.pattern, value)
		return !m.exhausted(), matched || m.exhausted()
	case c.HeaderPattern != "":
		return false, true
	}
	return value == "always", value == "always" || value == "never"
}

// An affinity cookie consists of a token for the backend and a token for the endpoint. A client whose endpoint is gone
// therefore stays with the main backend or with the canary.
type tokens struct {
	backend   string
	endpoints []string // the values of cookies, parallel to backend.endpoints
}

func (b *backend) affinityTokens(key []byte) *tokens {
	if t := b.tokens.Load(); t != nil {
		return t
	}
	token := func(text string) string {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte("affinity " + text))
		return hex.EncodeToString(mac.Sum(nil)[:8])
	}
	t := &tokens{backend: token(b.key)}
	for _, e := range b.endpoints {
		t.endpoints = append(t.endpoints, t.backend+token(b.key+" "+e.address))
	}
	b.tokens.Store(t)
	return t
}

// affinity returns the value of the client's cookie for a target, or "".
func (x *exchange) affinity(target routing.Target) string {
	if target.Affinity == nil {
		return ""
	}
	b := x.table.backends[target.Backend]
	if b == nil {
		return ""
	}
	for _, cookie := range x.in.CookiesNamed(target.Affinity.Cookie) {
		if strings.HasPrefix(cookie.Value, b.affinityTokens(x.proxy.key).backend) {
			return cookie.Value
		}
	}
	return ""
}

// pinnedEndpoint returns the endpoint of b that the client's cookie names, or nil.
func (x *exchange) pinnedEndpoint(b *backend) *endpoint {
	if value := x.affinity(x.target()); value != "" {
		if i := slices.Index(b.affinityTokens(x.proxy.key).endpoints, value); i >= 0 {
			return b.endpoints[i]
		}
	}
	return nil
}

// pin gives the client a cookie for the endpoint that answered, unless the client has it.
func (x *exchange) pin() {
	affinity := x.target().Affinity
	if affinity == nil || x.pinnedEndpoint(x.backend) == x.endpoint {
		return
	}
	cookie := http.Cookie{
		Name: affinity.Cookie, Value: x.backend.affinityTokens(x.proxy.key).endpoints[slices.Index(x.backend.endpoints, x.endpoint)],
		Path: affinity.Path, MaxAge: int(affinity.MaxAge / time.Second), HttpOnly: true, Secure: x.scheme == "https",
	}
	if cookie.Path == "" && x.route.regexp == nil {
		cookie.Path = x.route.path // routes to different backends may use the same name
	}
	cookie.Path = cmp.Or(cookie.Path, "/")
	x.cookies = append(x.cookies, cookie.String())
}

func (x *exchange) target() routing.Target {
	if x.share != nil {
		return x.share.Target
	}
	if x.toCanary {
		return x.route.Canary.Target
	}
	return x.route.Target
}
