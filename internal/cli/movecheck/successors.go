package movecheck

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// isReplaced reports whether the routes that would get a route's requests have a replacement for its guard.
func (s *survey) isReplaced(r *route, g guard) bool {
	if g.path != "" {
		return s.isClosed(r, g.path)
	}
	if !r.isForeign() {
		return r.replaces(g)
	}
	var found bool
	for _, next := range s.routes {
		switch {
		case !next.succeeds(r):
		case next.replaces(g):
			found = true
		case !next.servesOnly(s.exemptions(r, g)):
			return false
		}
	}
	return found
}

// everybody is the deny list that closes a route.
const everybody = "0.0.0.0/0,::/0"

// isClosed reports whether a path would refuse everybody on all hosts of a route. The path is an expression.
func (s *survey) isClosed(r *route, path string) bool {
	closing := s.closingPath(r, path)
	isLongEnough := func(own string) bool {
		rest, found := strings.CutPrefix(own, closing)
		return found && strings.ReplaceAll(rest, "()", "") == ""
	}
	return slices.ContainsFunc(s.routes, func(other *route) bool {
		lacksHost := slices.ContainsFunc(r.hosts, func(host string) bool { return !slices.Contains(other.hosts, host) })
		hasPath := other.hasExpressions() && slices.ContainsFunc(other.paths(), isLongEnough)
		return s.isBeside(r, other) && !lacksHost && hasPath && other.refusesEverybody()
	})
}

// closingPath returns an expression that matches like path, and takes precedence over the paths of r's hosts that could match the same
// requests. The longest path wins, so closingPath appends empty groups.
func (s *survey) closingPath(r *route, path string) string {
	literal := path[:strings.IndexAny(path+"$", `\.[(*+?{$`)]
	literal = literal[:max(len(literal)-1, 0)] // the last character may be optional
	literal = strings.ToLower(literal)
	for _, other := range s.routes {
		if !s.isBeside(r, other) || !other.servesOneOf(r.hosts) || other.refusesEverybody() {
			continue
		}
		for _, rival := range other.paths() {
			mayOverlap := other.hasExpressions() || strings.HasPrefix(strings.ToLower(rival), literal)
			for mayOverlap && len(path) <= len(rival) {
				path += "()"
			}
		}
	}
	return path
}

func (r *route) refusesEverybody() bool {
	return r.replaces(guard{kind: denyList, networks: parseNetworks(everybody)})
}

// succeeds reports whether a route would get requests of one of the foreignRoutes, which Wherry does not serve.
func (r *route) succeeds(former *route) bool {
	if r.isForeign() {
		return false
	}
	if r.sharesBackend(former) && (len(former.hosts) == 0 || r.servesOneOf(former.hosts)) {
		return true
	}
	return r.Namespace == former.Namespace && r.sharesHost(former)
}

// exemptions returns the matches by which an IngressRoute serves paths without a guard that its other rules have, such as /api.
func (s *survey) exemptions(r *route, g guard) (matches []string) {
	if r.Kind != "IngressRoute" || len(r.hosts) != 1 {
		return nil
	}
	var unguarded []any
	highest := math.MinInt
	for _, rule := range at(r.spec(), "routes") {
		if slices.ContainsFunc(s.guards(r.withOnly(rule)), func(own guard) bool { return own.source == g.source }) {
			highest = max(highest, priority(rule))
		} else {
			unguarded = append(unguarded, rule)
		}
	}
	if highest == math.MinInt { // the guard is not from the rules
		return nil
	}
	for _, rule := range unguarded {
		if match := text(rule, "match"); priority(rule) > highest && onlyHostAndPaths().MatchString(match) {
			matches = append(matches, match)
		}
	}
	return matches
}

var onlyHostAndPaths = lazyregexp.New(`^((Host|Path|PathPrefix)\([^)]*\)|[\s&|()])*$`)

// priority returns Traefik's rank for a rule. The default is the length of its match.
func priority(rule any) int {
	if n, err := strconv.Atoi(text(rule, "priority")); err == nil && n != 0 {
		return n
	}
	return len(text(rule, "match"))
}

// withOnly returns a copy of an IngressRoute with one rule.
func (r *route) withOnly(rule any) *route {
	spec := maps.Clone(r.spec())
	spec["routes"] = []any{rule}
	o := *r.object
	o.Dynamic = &api.Dynamic{TypeMeta: r.TypeMeta, ObjectMeta: r.ObjectMeta, Content: map[string]any{"spec": spec}}
	part := *r
	part.object = &o
	return &part
}

// servesOnly reports whether each path of an Ingress or an HTTPRoute is named in one of Traefik's matches.
func (r *route) servesOnly(matches []string) bool {
	all := strings.Join(matches, " ")
	isOther := func(entry any) bool {
		argument := "(`" + text(entry, "path.value", "path") + "`)"
		if text(entry, "path.type", "pathType") == "Exact" && strings.Contains(all, "Path"+argument) {
			return false
		}
		return !strings.Contains(all, "PathPrefix"+argument)
	}
	for _, rule := range at(r.spec(), "rules") {
		if entries := append(at(rule, "http.paths"), at(rule, "matches")...); len(entries) == 0 || slices.ContainsFunc(entries, isOther) {
			return false
		}
	}
	return !has(r.spec(), "defaultBackend") && !r.hasExpressions()
}
