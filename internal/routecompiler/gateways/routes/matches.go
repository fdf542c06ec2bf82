package routes

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/patterns"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxExpressions limits the memory of the compiled expressions of one route.
const maxExpressions = 1 << 20

// Match selects requests.
type Match struct {
	Path       string
	Type       routing.Match
	Conditions *routing.Conditions
	// Key is equal for matches that select the same requests.
	Key string
	// Broken says why the requests cannot be identified. The match then selects all that it could have meant.
	Broken string

	rank rank
}

// rank has the criteria of precedence, the most important first. The higher value wins.
type rank struct{ class, length, method, headers, query int }

// The classes of paths. The standard leaves the place of expressions open; a prefix of "/" must not hide them.
const (
	prefixClass = iota
	expressionClass
	exactClass
)

// Compare orders matches by precedence, the winner first.
func (m *Match) Compare(other *Match) int {
	a := other.rank
	b := m.rank
	return cmp.Or(a.class-b.class, a.length-b.length, a.method-b.method, a.headers-b.headers, a.query-b.query)
}

func (m *Match) setExact(text string) {
	m.Path = text
	m.Type = routing.Exact
	m.rank = rank{class: exactClass}
}

func (m *Match) setPrefix(text string) {
	m.Path = path.Clean("/" + text)
	m.Type = routing.Prefix
	m.rank = rank{class: prefixClass, length: len(strings.TrimSuffix(m.Path, "/"))}
}

func (m *Match) setExpression(expression string) {
	m.Path = expression
	m.Type = routing.Full
	m.rank = rank{class: expressionClass, length: len(expression)}
}

// widen makes a match select all paths that begin with a text. Its rank stays.
func (p *parser) widen(m *Match, start string) {
	p.Size += patterns.StartSize(start)
	m.Path = regexp.QuoteMeta(start) + "(?s:.*)"
	m.Type = routing.Full
}

func (p *parser) httpMatch(spec gatewayv1.HTTPRouteMatch) (m Match) {
	pathSpec := ptr.Deref(spec.Path, gatewayv1.HTTPPathMatch{})
	value := ptr.Deref(pathSpec.Value, "/")
	switch kind := ptr.Deref(pathSpec.Type, gatewayv1.PathMatchPathPrefix); kind {
	case gatewayv1.PathMatchExact: // the paths of requests are decoded and cleaned before they are matched
		m.setExact(patterns.Decode(value))
	case gatewayv1.PathMatchPathPrefix:
		m.setPrefix(patterns.Decode(value))
	default:
		m.setExpression(value)
		if !p.check(&m, string(kind), value) {
			p.widen(&m, patterns.LiteralStart(strings.TrimPrefix(value, "^")))
		}
	}
	c := routing.Conditions{Method: string(ptr.Deref(spec.Method, ""))}
	for _, h := range spec.Headers {
		c.Headers = p.addValue(&m, c.Headers, http.CanonicalHeaderKey(string(h.Name)), string(ptr.Deref(h.Type, "")), h.Value)
	}
	for _, q := range spec.QueryParams {
		c.Query = p.addValue(&m, c.Query, string(q.Name), string(ptr.Deref(q.Type, "")), q.Value)
	}
	m.finish(c)
	return m
}

func (p *parser) grpcMatch(spec gatewayv1.GRPCRouteMatch) (m Match) {
	const anyName = "[^/]+"
	methodSpec := ptr.Deref(spec.Method, gatewayv1.GRPCMethodMatch{})
	service := ptr.Deref(methodSpec.Service, "")
	method := ptr.Deref(methodSpec.Method, "")
	switch kind := ptr.Deref(methodSpec.Type, gatewayv1.GRPCMethodMatchExact); {
	case kind != gatewayv1.GRPCMethodMatchExact:
		m.setExpression("/" + group(cmp.Or(service, anyName)) + "/" + group(cmp.Or(method, anyName)))
		validNames := p.checkWith(nameRegexp, &m, string(kind), service) && p.checkWith(nameRegexp, &m, string(kind), method)
		if !validNames || !p.check(&m, string(kind), m.Path) {
			p.widen(&m, "/")
		}
	case method == "":
		m.setPrefix(strings.TrimPrefix(service, "."))
	case service == "":
		m.setExpression("/" + anyName + "/" + regexp.QuoteMeta(method))
		m.rank = rank{class: prefixClass, length: 1} // after every service, and before a match of all methods
		if !p.check(&m, string(gatewayv1.GRPCMethodMatchRegularExpression), m.Path) {
			p.widen(&m, "/")
		}
	default:
		m.setExact("/" + strings.TrimPrefix(service, ".") + "/" + method)
	}
	c := routing.Conditions{GRPC: true}
	for _, h := range spec.Headers {
		c.Headers = p.addValue(&m, c.Headers, http.CanonicalHeaderKey(string(h.Name)), string(ptr.Deref(h.Type, "")), h.Value)
	}
	m.finish(c)
	return m
}

// addValue appends a condition on a header or a parameter. Only the first for each name counts.
func (p *parser) addValue(m *Match, list []routing.ValueMatch, name, kind, value string) []routing.ValueMatch {
	if slices.ContainsFunc(list, func(v routing.ValueMatch) bool { return v.Name == name }) {
		return list
	}
	exact := kind == "" || kind == string(gatewayv1.HeaderMatchExact)
	if !exact && !p.check(m, kind, value) {
		value = "(?s:.*)"
	}
	return append(list, routing.ValueMatch{Name: name, Value: value, Regexp: !exact})
}

// check reports whether a value is a valid regular expression. Otherwise, it marks the match as broken.
func (p *parser) check(m *Match, kind, expression string) bool {
	return p.checkWith(routing.FullRegexp, m, kind, expression)
}

func (p *parser) checkWith(compile func(string) (*regexp.Regexp, error), m *Match, kind, expression string) bool {
	var err error
	switch {
	case kind != string(gatewayv1.PathMatchRegularExpression):
		err = fmt.Errorf("its type %.40q is unknown", kind)
	case p.expressions > maxExpressions:
		err = errors.New("the route's expressions are too complex in all")
	default:
		var size int
		size, err = patterns.Check(expression, compile)
		p.expressions += size
	}
	if err != nil {
		m.Broken = cmp.Or(m.Broken, fmt.Sprintf("%s: %.80q is not a valid regular expression (%v)", p.field, expression, err))
	}
	return err == nil
}

func (m *Match) finish(c routing.Conditions) {
	byName := func(a, b routing.ValueMatch) int { return strings.Compare(a.Name, b.Name) }
	slices.SortFunc(c.Headers, byName)
	slices.SortFunc(c.Query, byName)
	m.rank.method = min(len(c.Method), 1)
	m.rank.headers = len(c.Headers)
	m.rank.query = len(c.Query)
	if c.GRPC || c.Method != "" || len(c.Headers)+len(c.Query) > 0 {
		m.Conditions = &c
	}
	m.Key = encode(m.Type, m.Path, m.Conditions)
}
