package proxy

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	// maxAllSteps limits the sum of the namespaces' meters.
	maxAllSteps = 4 * maxSteps
	// conditionSteps is what a condition on a header or a parameter costs, besides its expression.
	conditionSteps = 16
	// maxPassed is the number of passed routes from which a request is refused without a look at their protections.
	maxPassed = 64
	// indexFrom is the number of routes from which a listener's host has an index.
	indexFrom = 16
)

// valueMatch is a routing.ValueMatch of a header or of a query parameter.
type valueMatch struct {
	routing.ValueMatch
	inQuery bool
	cgiName string // of a header
	regexp  *expression
}

// contentType names the header by which a GRPCRoute matches.
func contentType() *valueMatch {
	return &valueMatch{ValueMatch: routing.ValueMatch{Name: "Content-Type"}, cgiName: "content_type"}
}

// prepareConditions makes the route unavailable if an expression is invalid. That condition then always holds.
func (r *route) prepareConditions(expressions *expressionCache) {
	add := func(specs []routing.ValueMatch, inQuery bool) {
		for _, spec := range specs {
			v := valueMatch{ValueMatch: spec, inQuery: inQuery, cgiName: cgiName(spec.Name)}
			if spec.Regexp {
				var err error
				if v.regexp, err = expressions.compile(expressionKey{spec.Value, true}); err != nil {
					r.unavailable = err.Error()
					continue
				}
			}
			r.values = append(r.values, v)
		}
	}
	add(r.Conditions.Headers, false)
	add(r.Conditions.Query, true)
}

// index finds the routes of a host that can match a path. It has ascending positions in host.routes.
type index struct {
	bySegment map[string][]int32 // by the first segment of the path
	general   []int32
}

func newIndex(routes []*route) *index {
	x := &index{bySegment: map[string][]int32{}}
	for i, r := range routes {
		if segment := firstSegment(r.path); segment != "" && r.regexp == nil {
			x.bySegment[segment] = append(x.bySegment[segment], int32(i))
		} else {
			x.general = append(x.general, int32(i))
		}
	}
	return x
}

func firstSegment(path string) string {
	segment, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return segment
}

// first returns the first route that can match a path and is accepted, or nil.
func (h *host) first(path string, accept func(*route) bool) *route {
	if h.index == nil {
		for _, r := range h.routes {
			if accept(r) {
				return r
			}
		}
		return nil
	}
	a := h.index.bySegment[firstSegment(path)]
	b := h.index.general
	for len(a)+len(b) > 0 {
		if startsEarlier(b, a) {
			a, b = b, a
		}
		if r := h.routes[a[0]]; accept(r) {
			return r
		}
		a = a[1:]
	}
	return nil
}

// startsEarlier reports whether the next position is in a rather than in b. One of the lists may be empty.
func startsEarlier(a, b []int32) bool {
	if len(b) == 0 {
		return true
	}
	return len(a) > 0 && a[0] < b[0]
}

// matcher matches a request against the routes of a listener.
//
// The routes of many namespaces can apply to one name, so each namespace has a meter of its own. A namespace that exhausts
// its meter loses the request, to another namespace's route if one matches and no protected route was skipped.
type matcher struct {
	listener  *listener
	name      string
	request   *http.Request
	fromProxy bool // the peer is a trusted proxy

	steps     int  // of all namespaces
	exhausted bool // some namespace has exhausted its meter
	// passed has the protected routes that the request misses only in our reading of its method, headers or query.
	passed []*route
	// These are filled on demand.
	joined, query map[string]string
	unclear       map[fieldName]bool
}

// meters is keyed by namespace. It is no field of matcher, since it could not stay on the stack then.
type meters map[string]meter

var errAmbiguousRequest = errors.New("backends could read the method, a header or a parameter as that of a protected route")

// route is like site.route. It also fails if a backend could take the request for one that a protected route matches.
func (m *matcher) route(path urlpath.Path) (*route, error) {
	used := meters{}
	r, err := resolve(path, func(reading string) (*route, error) {
		r, certain := m.find(reading, used)
		if !certain && m.exhausted { // the search may have skipped a protected route
			return nil, errTooCostly
		}
		return r, nil
	})
	if r == nil {
		return nil, err
	}
	// The backend might take the request for one of a passed route, whose protection it would then have evaded.
	differs := func(p *route) bool { return !r.protectsLike(p) }
	if len(m.passed) == maxPassed || slices.ContainsFunc(m.passed, differs) {
		return nil, errAmbiguousRequest
	}
	return r, err
}

// fit says in whose reading a request matches a route.
type fit int

const (
	inNoReading fit = iota
	inAnotherReading
	inOurReading
	inAllReadings
)

// find returns the first route that matches in our reading, or nil. It adds to m.passed until a route matches in all readings.
// certain means that the winner itself does.
func (m *matcher) find(path string, used meters) (winner *route, certain bool) {
	visit := func(r *route) (done bool) {
		if r.regexp == nil && !r.matches(path, nil) {
			return false
		}
		f := inNoReading
		if !m.isExhausted(r, used) {
			f = m.compare(r, path, used)
		}
		if m.isExhausted(r, used) { // the route might have matched
			f = inAnotherReading
		}
		switch {
		case f >= inOurReading && winner == nil:
			winner = r
			certain = f == inAllReadings
		case f != inNoReading && r.protects() && len(m.passed) < maxPassed:
			m.passed = append(m.passed, r)
		}
		return f == inAllReadings
	}
	for h := range m.listener.hostsOf(m.name) {
		if h.first(path, visit) != nil {
			break
		}
	}
	return winner, certain
}

// isExhausted reports whether a route's namespace has exhausted its meter.
func (m *matcher) isExhausted(r *route, used meters) bool {
	return m.exhausted && used[r.Source.Namespace].used > maxSteps
}

// compare checks a route's conditions, and its path if that is an expression. It returns inAnotherReading only for a protected route.
func (m *matcher) compare(r *route, path string, used meters) fit {
	namespace := r.Source.Namespace
	c := r.Conditions
	f := inAllReadings
	if c != nil && c.GRPC {
		if !isGRPC(m.request.Header) {
			return inNoReading
		}
		if m.isUnclear(contentType()) { // a backend that misses the content type serves the request as a web page
			f = inOurReading
		}
	}
	if c != nil && c.Method != "" && c.Method != m.request.Method {
		if !r.protects() || !passesFor(m.request.Method, c.Method) {
			return inNoReading
		}
		f = inAnotherReading
	}
	if r.regexp != nil && !m.matches(r.regexp, path, namespace, used) {
		return inNoReading
	}
	if len(r.values) > 0 {
		m.count(namespace, used, used[namespace].used+conditionSteps*len(r.values))
	}
	for i := range r.values {
		switch v := &r.values[i]; {
		case m.hasValue(v, namespace, used):
			if m.isUnclear(v) {
				f = min(f, inOurReading)
			}
		case r.protects() && m.isUnclear(v):
			f = inAnotherReading
		default:
			return inNoReading
		}
	}
	return f
}

// hasValue reports whether the request has the header or the parameter, with a value that matches.
func (m *matcher) hasValue(v *valueMatch, namespace string, used meters) bool {
	value, sent := m.value(v)
	switch {
	case !sent:
		return false
	case v.regexp == nil:
		return value == v.Value
	}
	return m.matches(v.regexp, value, namespace, used)
}

// passesFor reports whether backends may handle one method as another. Many ignore case, and most handle HEAD as GET.
func passesFor(sent, method string) bool {
	headAsGet := method == http.MethodGet && strings.EqualFold(sent, http.MethodHead)
	return headAsGet || strings.EqualFold(sent, method)
}

// fieldName is the name of a query parameter, or the result of cgiName for a header.
type fieldName struct {
	name    string
	inQuery bool
}

// isUnclear reports whether backends disagree about the value of a header or a parameter of the request: it is repeated, has
// a look-alike, a malformed escape or a line end, or is next to a semicolon, which some take for a separator.
func (m *matcher) isUnclear(v *valueMatch) bool {
	if m.unclear == nil {
		m.unclear = unclearFields(m.request, m.fromProxy)
	}
	if v.inQuery {
		return m.unclear[fieldName{v.Name, true}]
	}
	unclear, sent := m.unclear[fieldName{name: v.cgiName}]
	onlyLookAlike := sent && m.request.Header[v.Name] == nil
	return unclear || onlyLookAlike
}

// unclearFields has an entry for each header and parameter. A header that does not reach the backend as it was sent is unclear too.
func unclearFields(r *http.Request, fromProxy bool) map[fieldName]bool {
	fields := map[fieldName]bool{}
	add := func(name fieldName, unclear bool) {
		_, repeated := fields[name]
		fields[name] = repeated || unclear
	}
	upgrades := false
	for name := range connectionNames(r.Header) {
		name = cgiName(name)
		if name == "upgrade" {
			upgrades = mayUpgrade(r.Header.Get("Upgrade"))
		} else {
			fields[fieldName{name: name}] = true
		}
	}
	for name, values := range r.Header {
		replaced := isForwarding(name) && !fromProxy
		dropped := slices.Contains(hopByHop, name)
		if name == "Upgrade" || name == "Connection" {
			dropped = !upgrades
		}
		add(fieldName{name: cgiName(name)}, len(values) > 1 || replaced || dropped)
	}
	for pair := range strings.SplitSeq(r.URL.RawQuery, "&") {
		divided := strings.Contains(pair, ";")
		for part := range strings.SplitSeq(pair, ";") {
			name, value, _ := strings.Cut(part, "=")
			decoded, err := url.QueryUnescape(value)
			odd := err != nil || strings.Contains(decoded, "\n")
			add(fieldName{decodeQuery(name), true}, divided || odd)
		}
	}
	return fields
}

// cgiName returns the same text for the canonical names of headers that sameName takes for one.
func cgiName(name string) string {
	return strings.Map(func(c rune) rune {
		if isAlphanumeric(c) {
			return c | 0x20
		}
		return '_'
	}, name)
}

func (m *matcher) matches(e *expression, text, namespace string, used meters) bool {
	own := used[namespace]
	matched := m.steps <= maxAllSteps && own.matches(e, text)
	m.count(namespace, used, own.used)
	return matched && used[namespace].used <= maxSteps
}

// count advances a namespace's meter to a number of steps. Beyond maxAllSteps, it exhausts the meter.
func (m *matcher) count(namespace string, used meters, steps int) {
	m.steps += steps - used[namespace].used
	if m.steps > maxAllSteps {
		steps = max(steps, maxSteps+1)
	}
	used[namespace] = meter{steps}
	m.exhausted = m.exhausted || steps > maxSteps
}

func (m *matcher) value(v *valueMatch) (value string, sent bool) {
	if v.inQuery {
		if m.query == nil {
			m.query = firstValues(m.request.URL.RawQuery)
		}
		value, sent = m.query[v.Name]
		return value, sent
	}
	switch values := m.request.Header[v.Name]; {
	case v.Name == "Host":
		return m.request.Host, true
	case len(values) == 0:
		return "", false
	case len(values) == 1:
		return values[0], true
	case m.joined[v.Name] == "":
		if m.joined == nil {
			m.joined = map[string]string{}
		}
		m.joined[v.Name] = strings.Join(values, ",")
	}
	return m.joined[v.Name], true
}

// firstValues returns the first value of each parameter. Unlike url.ParseQuery, it drops no parameter that a backend
// might read: a semicolon is part of the value, and a text with a malformed escape stays as it is.
func firstValues(query string) map[string]string {
	values := map[string]string{}
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		name = decodeQuery(name)
		if _, seen := values[name]; !seen {
			values[name] = decodeQuery(value)
		}
	}
	return values
}

func decodeQuery(text string) string {
	decoded, _ := url.QueryUnescape(text) // empty after an error
	return cmp.Or(decoded, text)
}
