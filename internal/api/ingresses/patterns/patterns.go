// Package patterns checks the paths and regular expressions of Ingresses and routes.
package patterns

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

const (
	// These limit the length of a regular expression, and the instructions of its program.
	maxExpression   = 1024
	maxInstructions = 4096
	instructionSize = 100
)

// Operators has the characters that make a path a regular expression. The dot is also common in plain paths.
const Operators = `\+*?()|[]{}^$`

var escape = regexp.MustCompile(`%([0-9A-Fa-f]{2})?`)

// Decode returns a path whose only escapes are %2F and %25.
func Decode(path string) string {
	return escape.ReplaceAllStringFunc(path, func(e string) string {
		switch c, err := url.PathUnescape(e); {
		case err != nil || c == "%":
			return "%25"
		case c == "/":
			return "%2F"
		default:
			return c
		}
	})
}

var plainGroup = regexp.MustCompile(`\([^()\\\[]*\)`)

// LiteralStart returns a text with which every match of an expression begins. The expression need not be valid.
func LiteralStart(expr string) string {
	if len(expr) > maxExpression {
		return "/"
	}
	outer := expr
	for plainGroup.MatchString(outer) {
		outer = plainGroup.ReplaceAllString(outer, "")
	}
	if strings.Contains(outer, "|") {
		return "/"
	}
	end := strings.IndexAny(expr, Operators+".")
	if end < 0 {
		return expr
	}
	if strings.ContainsAny(expr[end:end+1], "*?{") { // the character before is optional
		_, n := utf8.DecodeLastRuneInString(expr[:end])
		end -= n
	}
	return cmp.Or(expr[:end], "/")
}

// Check returns the memory that a compiled expression takes. It compiles only expressions within the limits.
func Check(expr string, compile func(string) (*regexp.Regexp, error)) (int, error) {
	if len(expr) > maxExpression {
		return 0, fmt.Errorf("longer than %d bytes", maxExpression)
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	if e, ok := errors.AsType[*syntax.Error](err); ok {
		return 0, fmt.Errorf("%s: %.40q", e.Code, e.Expr) // quoted, since a Warning must be one line
	} else if err != nil {
		return 0, err
	}
	n := instructions(tree)
	if n > maxInstructions {
		return 0, errors.New("too complex")
	}
	_, err = compile(expr)
	return n * instructionSize, err
}

// instructions estimates the length of an expression's program.
func instructions(re *syntax.Regexp) int {
	n := 1 + len(re.Rune)
	if re.Op == syntax.OpCharClass {
		n = 1 + len(re.Rune)/16
	}
	for _, sub := range re.Sub {
		n += instructions(sub)
	}
	return n * max(1, re.Min, re.Max)
}
