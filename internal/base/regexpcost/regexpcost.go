// Package regexpcost estimates the time and memory that compiling a regular expression takes.
package regexpcost

import (
	"regexp/syntax"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	// InstructionSize is the memory of an instruction, in bytes.
	InstructionSize = 100
	// rangeSize is the memory of a range of characters in an instruction.
	rangeSize = 12
)

// Parsing estimates the time to parse an expression, in instructions that take as long to compile. The program's length
// does not tell it: the parser copies a table for each Unicode class and, to ignore case, visits each character of a range.
func Parsing(expr string) int {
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

// Program estimates the memory of a compiled expression, in instructions.
func Program(re *syntax.Regexp) int {
	starts := map[rune]bool{}
	copies := branches(re, starts)
	return instructions(re) + copies*len(starts)*rangeSize/InstructionSize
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
