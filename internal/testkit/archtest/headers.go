package archtest

import (
	"go/ast"
	"slices"
	"strings"
)

// limitHeaders is the advice of the rule that HTTP clients limit the headers of responses.
const limitHeaders = "accepts headers of 10 MiB: set MaxResponseHeaderBytes to connlimit.MaxResponseHeader"

// limitedHeaders checks rule 19.
func (b *body) limitedHeaders() {
	if dir := b.source.dir; dir == "bench" || strings.HasPrefix(dir, "e2e/") || strings.Contains(dir, "testkit/") {
		return
	}
	isLimit := func(e ast.Expr) bool {
		field, ok := e.(*ast.KeyValueExpr)
		if !ok {
			return false
		}
		name, ok := field.Key.(*ast.Ident)
		return ok && name.Name == "MaxResponseHeaderBytes"
	}
	ast.Inspect(b.file, func(n ast.Node) bool {
		literal, ok := n.(*ast.CompositeLit)
		if !ok {
			return true
		}
		s, ok := literal.Type.(*ast.SelectorExpr)
		isTransport := ok && selects(s, "http") && s.Sel.Name == "Transport"
		if isTransport && !slices.ContainsFunc(literal.Elts, isLimit) {
			b.report(b.source, b.line(literal), "http.Transport %s", limitHeaders)
		}
		return true
	})
}
