package proxy

import (
	"cmp"
	"errors"
	"io"
	"regexp"
	"regexp/syntax"
	"unicode/utf8"

	"github.com/wherry-project/wherry/internal/routing"
)

// maxSteps limits the work of regular expressions for the path of a request, and again for a header. A step is an
// instruction for a character, and takes some 10 ns at worst.
const maxSteps = 1 << 21

var errTooCostly = errors.New("the path is too long for the host's regular expressions")

// expression is a regular expression and the most steps that it takes for a character.
type expression struct {
	*regexp.Regexp
	steps int
}

// newExpression takes the results of a function that compiles.
func newExpression(re *regexp.Regexp, err error) (*expression, error) {
	if err != nil {
		return nil, err
	}
	tree, err := syntax.Parse(re.String(), syntax.Perl)
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}
	return &expression{re, len(program.Inst) * (1 + re.NumSubexp()/16)}, nil // in a rewrite, a step copies the groups
}

// expressionKey is the source of an expression. full selects routing.FullRegexp, and otherwise routing.PathRegexp.
type expressionKey struct {
	text string
	full bool
}

// expressionCache compiles the expressions of a host, unless its previous version has them. A host may have thousands, and all
// other changes wait while it is prepared.
type expressionCache struct {
	previous, used map[expressionKey]*expression
}

func (c *expressionCache) compile(key expressionKey) (e *expression, err error) {
	e = cmp.Or(c.used[key], c.previous[key])
	if e == nil {
		compile := routing.PathRegexp
		if key.full {
			compile = routing.FullRegexp
		}
		if e, err = newExpression(compile(key.text)); err != nil {
			return nil, err
		}
	}
	if c.used == nil {
		c.used = map[expressionKey]*expression{}
	}
	c.used[key] = e
	return e, nil
}

// meter counts steps. It counts only the characters that an expression reads, since most expressions fail early.
type meter struct{ used int }

func (m *meter) exhausted() bool { return m.used > maxSteps }

// matches reports whether an expression matches. The result means nothing once the meter is exhausted.
func (m *meter) matches(e *expression, text string) bool {
	if m.exhausted() {
		return false
	}
	if most := e.steps * (len(text) + 1); m.used+most <= maxSteps/16 { // faster, and without an allocation
		m.used += most
		return e.MatchString(text)
	}
	r := &meteredText{meter: *m, text: text, steps: e.steps}
	matched := e.MatchReader(r)
	*m = r.meter
	return matched
}

// meteredText ends when its meter is exhausted.
type meteredText struct {
	meter
	text  string
	steps int
}

// ReadRune implements io.RuneReader.
func (r *meteredText) ReadRune() (rune, int, error) {
	r.used += r.steps
	if r.text == "" || r.exhausted() {
		return 0, 0, io.EOF
	}
	c, n := utf8.DecodeRuneInString(r.text)
	r.text = r.text[n:]
	return c, n, nil
}
