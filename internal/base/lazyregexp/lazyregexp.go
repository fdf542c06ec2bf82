// Package lazyregexp compiles regular expressions at their first use. wherry and podrun run only for milliseconds, and would
// otherwise compile the expressions of every package that they link.
package lazyregexp

import (
	"regexp"
	"sync"
)

// New returns a function that returns the compiled expression. That function panics if the expression is invalid.
func New(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
