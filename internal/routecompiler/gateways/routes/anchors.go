package routes

import (
	"errors"
	"regexp"
	"regexp/syntax"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/routing"
)

var errInnerAnchor = errors.New("an anchor is repeated, or is not at the start or the end of the name")

// anchorSyntax finds anchors, and the parts of an expression in which ^ and $ are no anchors: quoted text, Unicode classes,
// escapes and character classes.
var anchorSyntax = lazyregexp.New(`(?s)[$^]|\\Q.*?(?:\\E|$)|\\[pP]\{.*?\}|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^]])*\]`)

// group makes an expression for a whole name a part of an expression for a path, in which the name's anchors would not match.
// The meaning stays the same if nameRegexp accepts the expression.
func group(expression string) string {
	unanchored := anchorSyntax().ReplaceAllStringFunc(expression, func(part string) string {
		switch part {
		case "^", "$", `\A`, `\z`:
			return ""
		}
		return part
	})
	return "(?:" + unanchored + ")"
}

// nameRegexp compiles an expression for a gRPC service or method. It refuses anchors that group cannot remove.
func nameRegexp(expression string) (*regexp.Regexp, error) {
	tree, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if hasInnerAnchor(tree, true, true) {
		return nil, errInnerAnchor
	}
	return routing.FullRegexp(expression)
}

// hasInnerAnchor reports whether a part of an expression has an anchor that may fail in a match of the whole text. atStart and
// atEnd say whether the part always begins and ends with the text.
func hasInnerAnchor(re *syntax.Regexp, atStart, atEnd bool) bool {
	switch re.Op {
	case syntax.OpBeginText, syntax.OpBeginLine:
		return !atStart
	case syntax.OpEndText, syntax.OpEndLine:
		return !atEnd
	}
	for i, sub := range re.Sub {
		spansParent := re.Op == syntax.OpAlternate || re.Op == syntax.OpCapture
		isFirst := spansParent || re.Op == syntax.OpConcat && i == 0
		isLast := spansParent || re.Op == syntax.OpConcat && i == len(re.Sub)-1
		if hasInnerAnchor(sub, atStart && isFirst, atEnd && isLast) {
			return true
		}
	}
	return false
}
