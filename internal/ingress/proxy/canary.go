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
func (s *selection) choosesCanary() bool {
	c := s.canary
	if c == nil {
		return false
	}
	if !c.IgnoreAffinity {
		if s.affinity(s.route.Target) != "" {
			return false
		}
		if s.affinity(c.Target) != "" {
			return true
		}
	}
	if chosen, decided := c.byHeader(s.req.in.Header); decided {
		return chosen
	}
	if cookie, err := s.req.in.Cookie(c.Cookie); err == nil && (cookie.Value == "always" || cookie.Value == "never") {
		return cookie.Value == "always"
	}
	return contains(c.SourceRanges, s.req.client) || s.intN(max(c.WeightTotal, 100)) < c.Weight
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
func (s *selection) affinity(target routing.Target) string {
	if target.Affinity == nil {
		return ""
	}
	b := s.backend(target.Backend)
	if b == nil {
		return ""
	}
	for _, cookie := range s.req.in.CookiesNamed(target.Affinity.Cookie) {
		if strings.HasPrefix(cookie.Value, b.affinityTokens(s.key).backend) {
			return cookie.Value
		}
	}
	return ""
}

// pinnedEndpoint returns the endpoint of b that the client's cookie names, or nil.
func (s *selection) pinnedEndpoint(b *backend) *endpoint {
	if value := s.affinity(s.target()); value != "" {
		if i := slices.Index(b.affinityTokens(s.key).endpoints, value); i >= 0 {
			return b.endpoints[i]
		}
	}
	return nil
}

// pin gives the client a cookie for the endpoint that answered, unless the client has it.
func (f *forwarder) pin() {
	affinity := f.sel.target().Affinity
	if affinity == nil || f.sel.pinnedEndpoint(f.backend) == f.endpoint {
		return
	}
	cookie := http.Cookie{
		Name: affinity.Cookie, Value: f.backend.affinityTokens(f.sel.key).endpoints[slices.Index(f.backend.endpoints, f.endpoint)],
		Path: affinity.Path, MaxAge: int(affinity.MaxAge / time.Second), HttpOnly: true, Secure: f.req.scheme == "https",
	}
	if cookie.Path == "" && f.sel.route.regexp == nil {
		cookie.Path = f.sel.route.path // routes to different backends may use the same name
	}
	cookie.Path = cmp.Or(cookie.Path, "/")
	f.res.cookies = append(f.res.cookies, cookie.String())
}
