package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

const (
	// maxMixedOperands is the greatest number of operands of a condition that has both && and ||.
	maxMixedOperands = 3
	// maxMethods is the greatest number of methods of a type.
	maxMethods = 40
)

// mixedConditions checks rule 17.
func (b *body) mixedConditions() {
	inner := map[ast.Expr]bool{} // the parts of conditions that have been checked
	for n := range ast.Preorder(b.file) {
		e, ok := n.(*ast.BinaryExpr)
		if !ok || inner[e] {
			continue
		}
		parts := junctions(e)
		operators := map[token.Token]bool{}
		for _, part := range parts {
			inner[part] = true
			operators[part.Op] = true
		}
		if operands := len(parts) + 1; len(operators) > 1 && operands > maxMixedOperands {
			b.report(b.source, b.line(e), "%d operands with both && and ||: name the parts, or take the cases apart", operands)
		}
	}
}

// junctions returns the uses of && and || of which a condition consists, also within parentheses and negations.
func junctions(e ast.Expr) []*ast.BinaryExpr {
	switch e := ast.Unparen(e).(type) {
	case *ast.UnaryExpr:
		return junctions(e.X)
	case *ast.BinaryExpr:
		if e.Op == token.LAND || e.Op == token.LOR {
			return slices.Concat([]*ast.BinaryExpr{e}, junctions(e.X), junctions(e.Y))
		}
	}
	return nil
}

// methodCounts checks rule 18. It reports the first method that is too many.
func (b *body) methodCounts() {
	for _, d := range b.file.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok || fn.Recv == nil {
			continue
		}
		receiver, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(fn.Recv.List[0].Type), "*"), "[")
		name := b.source.dir + "." + receiver
		b.methods[name]++
		if b.methods[name] == maxMethods+1 {
			b.report(b.source, b.line(fn), "%s has more than %d methods: split it into parts that own their state", receiver, maxMethods)
		}
	}
}
