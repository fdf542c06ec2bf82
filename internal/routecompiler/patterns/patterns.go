// Package patterns checks the paths and regular expressions of Ingresses and routes.
package patterns

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	// These limit the length of a regular expression, and the instructions of its program.
	maxExpression   = 1024
	maxInstructions = 4096
	instructionSize = 100
	// rangeSize is the memory of a range of characters in an instruction.
	rangeSize = 12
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
	return (len(start) + surrounding) * instructionSize
}

var errTooComplex = errors.New("too complex")

// Check returns the memory that a compiled expression takes, or more if it takes long to parse. An invalid expression has
// such a size too. Check parses and compiles only expressions within the limits.
func Check(expr string, compile func(string) (*regexp.Regexp, error)) (int, error) {
	if len(expr) > maxExpression {
		return 0, fmt.Errorf("longer than %d bytes", maxExpression)
	}
	effort := parsingEffort(expr)
	if effort > maxInstructions {
		return 0, errTooComplex
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	if e, ok := errors.AsType[*syntax.Error](err); ok {
		return effort * instructionSize, fmt.Errorf("%s: %.40q", e.Code, e.Expr) // quoted, since a Warning must be one line
	} else if err != nil {
		return effort * instructionSize, err
	}
	starts := map[rune]bool{}
	copies := branches(tree, starts)
	n := instructions(tree) + copies*len(starts)*rangeSize/instructionSize
	if n > maxInstructions {
		return effort * instructionSize, errTooComplex
	}
	_, err = compile(expr)
	return max(n, effort) * instructionSize, err
}

// parsingEffort estimates the time to parse an expression, in instructions that take as long to compile. The program's length
// does not tell it: the parser copies a table for each Unicode class and, to ignore case, visits each character of a range.
func parsingEffort(expr string) int {
	const (
		perClass          = 128
		bytesPerEffort    = 8
		runesPerEffort    = 32
		lastRuneWithACase = 0x1e943
	)
	effort := len(expr)/bytesPerEffort + perClass*(strings.Count(expr, `\p`)+strings.Count(expr, `\P`))
	_, rest, _ := strings.Cut(expr, "[")
	for i, c := range rest {
		if c == '-' {
			effort += min(rangeEnd(rest[i+1:]), lastRuneWithACase) / runesPerEffort
		}
	}
	return effort
}

// rangeEnd returns an upper bound of the character, which may be escaped, with which a text begins.
func rangeEnd(text string) int {
	if rest, ok := strings.CutPrefix(text, `\x{`); ok {
		digits, _, _ := strings.Cut(rest, "}")
		n, _ := strconv.ParseUint(digits, 16, 31) // the parser stops at an invalid number
		return int(n)
	}
	if strings.HasPrefix(text, `\`) {
		return 0o777
	}
	if text == "" {
		return 0
	}
	c, _ := utf8.DecodeRuneInString(text)
	return int(c)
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

// branches estimates the instructions that read no character, and adds the first character of each range to starts. If an
// expression is unambiguous, package regexp gives each of these instructions a copy of all ranges that may come next.
func branches(re *syntax.Regexp, starts map[rune]bool) int {
	switch re.Op {
	case syntax.OpLiteral:
		starts[re.Rune[0]] = true
		return 0
	case syntax.OpCharClass:
		for i := 0; i < len(re.Rune); i += 2 {
			starts[re.Rune[i]] = true
		}
		return 0
	}
	n := 1
	switch re.Op {
	case syntax.OpCapture:
		n = 2
	case syntax.OpAlternate:
		n = len(re.Sub)
	}
	for _, sub := range re.Sub {
		n += branches(sub, starts)
	}
	return n * max(1, re.Min, re.Max)
}
