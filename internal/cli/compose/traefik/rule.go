package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"
)

// match is one alternative of a rule.
type match struct {
	// host is empty for any host. path is a prefix, unless exact is set.
	host, path string
	exact      bool
	// unsupported names a further condition. The rule then matches only some of these requests.
	unsupported string
}

// The limits of a rule.
const (
	maxTokens  = 1000
	maxMatches = 100
)

var (
	token = regexp.MustCompile("`[^`]*`|\"[^\"\\\\]*\"|&&|\\|\\||[A-Za-z]+|\\S")
	// plainPath matches the part of a path that Traefik and an Ingress read in the same way.
	plainPath = regexp.MustCompile(`^/[\w.~@:/=,-]*`)
)

// parseRule returns the alternatives of a rule such as Host(`a`) && (Path(`/b`) || PathPrefix(`/c`)).
func parseRule(rule string) ([]match, error) {
	p := &parser{tokens: token.FindAllString(rule, maxTokens+1)}
	if len(p.tokens) > maxTokens {
		return nil, errors.New("it is too long")
	}
	matches := p.or()
	if len(p.tokens) > 0 {
		p.fail("unexpected %q", p.tokens[0])
	}
	return matches, p.err
}

// parser reads a rule by recursive descent. After an error it has no tokens left.
type parser struct {
	tokens []string
	err    error
}

func (p *parser) fail(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
	p.tokens = nil
}

func (p *parser) next() string {
	if len(p.tokens) == 0 {
		p.fail("it is incomplete")
		return ""
	}
	t := p.tokens[0]
	p.tokens = p.tokens[1:]
	return t
}

// skip consumes the next token if it is t, and reports whether it was.
func (p *parser) skip(t string) bool {
	found := len(p.tokens) > 0 && p.tokens[0] == t
	if found {
		p.tokens = p.tokens[1:]
	}
	return found
}

func (p *parser) expect(want string) {
	if t := p.next(); t != want {
		p.fail("expected %q, found %q", want, t)
	}
}

func (p *parser) or() []match {
	matches := p.and()
	for p.skip("||") {
		matches = append(matches, p.and()...)
	}
	return matches
}

func (p *parser) and() []match {
	matches := p.operand()
	for p.skip("&&") {
		right := p.operand()
		if len(matches)*len(right) > maxMatches {
			p.fail("it has more than %d alternatives", maxMatches)
			return nil
		}
		var both []match
		for _, a := range matches {
			for _, b := range right {
				if m, ok := intersect(a, b); ok {
					both = append(both, m)
				}
			}
		}
		matches = both
	}
	return matches
}

func (p *parser) operand() []match {
	if p.skip("!") {
		p.operand()
		return []match{{path: "/", unsupported: "!"}}
	}
	if p.skip("(") {
		matches := p.or()
		p.expect(")")
		return matches
	}
	name := p.next()
	p.expect("(")
	var matches []match
	for more := true; more; more = p.skip(",") {
		argument := p.next()
		quoted := len(argument) >= 2 && (argument[0] == '`' || argument[0] == '"')
		if !quoted {
			p.fail("expected a string in backticks, found %q", argument)
			return nil
		}
		matches = append(matches, matcher(name, argument[1:len(argument)-1]))
	}
	p.expect(")")
	return matches
}

func matcher(name, argument string) match {
	switch strings.ToLower(name) {
	case "host", "hostheader":
		// An empty host, as from an unset variable, must not stand for any host.
		return match{host: cmp.Or(strings.TrimSuffix(strings.ToLower(argument), "."), " "), path: "/"}
	case "path", "pathprefix":
		plain := plainPath.FindString(argument)
		isClean := plain == "/" || path.Clean(plain) == strings.TrimSuffix(plain, "/")
		if plain == "" || !isClean {
			plain = "/"
		}
		if plain != argument {
			return match{path: plain, unsupported: name + " with a pattern"}
		}
		return match{path: plain, exact: strings.EqualFold(name, "path")}
	}
	return match{path: "/", unsupported: name}
}

// intersect returns the requests that both a and b match, and reports whether there are any.
func intersect(a, b match) (match, bool) {
	if a.host != "" && b.host != "" && a.host != b.host {
		return match{}, false
	}
	if a.coversPath(b) {
		a, b = b, a
	} else if !b.coversPath(a) {
		return match{}, false
	}
	a.host = cmp.Or(a.host, b.host)
	a.unsupported = cmp.Or(a.unsupported, b.unsupported)
	return a, true
}

// coversPath reports whether m matches all paths that other matches.
func (m match) coversPath(other match) bool {
	if m.exact {
		return other.exact && m.path == other.path
	}
	return strings.HasPrefix(other.path, m.path)
}
