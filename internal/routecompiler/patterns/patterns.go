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

	"github.com/wherry-project/wherry/internal/base/regexpcost"
)

const (
	// These limit the length of a regular expression, and the instructions of its program.
	maxExpression   = 1024
	maxInstructions = 4096
	instructionSize = regexpcost.InstructionSize
	// fixedSize is the memory of the shortest compiled expression, with its entry in ingressd's cache.
	fixedSize = 1536
	// onePassFactor covers the second program that package regexp builds for an unambiguous expression.
	onePassFactor = 3
	// maxDepth limits the nested groups that LiteralStart looks into.
	maxDepth = 8
)

// Operators has the characters that make a path a regular expression. The dot is also common in plain paths.
const Operators = `\+*?()|[]{}^$`

var escape = regexp.MustCompile(`%([0-9A-Fa-f]{2})?`)

// Decode returns a path whose only escapes are %2F, %25 and those of bytes that are not UTF-8, which JSON would replace.
func Decode(path string) string {
	decoded := escape.ReplaceAllStringFunc(path, func(e string) string {
		switch c, err := url.PathUnescape(e); {
		case err != nil || c == "%":
			return "%25"
		case c == "/":
			return "%2F"
		default:
			return c
		}
	})
	var out strings.Builder
	for c := range strings.SplitSeq(decoded, "") {
		if !utf8.ValidString(c) {
			c = url.PathEscape(c)
		}
		out.WriteString(c)
	}
	return out.String()
}

var plainGroup = regexp.MustCompile(`\([^()\\\[]*\)`)

// LiteralStart returns a text with which every match of an expression begins. The expression need not be valid.
func LiteralStart(expr string) string {
	if len(expr) > maxExpression {
		return "/"
	}
	outer := expr
	for range maxDepth {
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

// StartSize returns the memory of a compiled expression that matches all texts with a literal start.
func StartSize(start string) int {
	const surrounding = 8 // the instructions for the anchors and the rest of the text
	return programSize(len(start) + surrounding)
}

func programSize(instructions int) int { return fixedSize + onePassFactor*instructions*instructionSize }

var errTooComplex = errors.New("too complex")

// Check returns the memory that a compiled expression takes, or more if it takes long to parse. An invalid expression has
// such a size too. Check parses and compiles only expressions within the limits.
func Check(expr string, compile func(string) (*regexp.Regexp, error)) (int, error) {
	if len(expr) > maxExpression {
		return 0, fmt.Errorf("longer than %d bytes", maxExpression)
	}
	effort := regexpcost.Parsing(expr)
	if effort > maxInstructions {
		return 0, errTooComplex
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	if e, ok := errors.AsType[*syntax.Error](err); ok {
		return effort * instructionSize, fmt.Errorf("%s: %.40q", e.Code, e.Expr) // quoted, since a Warning must be one line
	} else if err != nil {
		return effort * instructionSize, err
	}
	n := regexpcost.Program(tree)
	if n > maxInstructions {
		return effort * instructionSize, errTooComplex
	}
	// The path of an Ingress ignores case, which adds ranges to its classes.
	if folded, err := syntax.Parse(expr, syntax.Perl|syntax.FoldCase); err == nil {
		n = max(n, regexpcost.Program(folded))
	}
	_, err = compile(expr)
	return max(programSize(n), effort*instructionSize), err
}
