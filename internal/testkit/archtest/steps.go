package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// oneStepALine checks rule 15.
func (b *body) oneStepALine() {
	ast.Inspect(b.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BlockStmt:
			b.singleAssignments(n.List)
		case *ast.CaseClause:
			b.singleAssignments(n.Body)
		case *ast.CommClause:
			b.singleAssignments(n.Body)
		case *ast.IfStmt:
			b.onlyAsks(n.Init)
		case *ast.SwitchStmt:
			b.onlyAsks(n.Init)
		case *ast.CompositeLit:
			if m, ok := n.Type.(*ast.MapType); ok && types.ExprString(m.Key) == "bool" && len(n.Elts) > 0 {
				b.report(b.source, b.line(n), "map[bool] in place of a condition: write if")
			}
		case *ast.Ident:
			if n.Name == "one" {
				b.report(b.source, b.line(n), "one: name the variable for what it holds")
			}
		}
		return true
	})
}

// singleAssignments reports the statements that make several assignments. Tests may set up several values at once.
func (b *body) singleAssignments(statements []ast.Stmt) {
	if b.source.test {
		return
	}
	for _, s := range statements {
		if a, ok := s.(*ast.AssignStmt); ok && len(a.Rhs) > 1 && !isSwap(a) {
			b.report(b.source, b.line(a), "several assignments in one statement: write one a line")
		}
	}
}

func isSwap(a *ast.AssignStmt) bool {
	equal := func(x, y ast.Expr) bool { return types.ExprString(x) == types.ExprString(y) }
	return len(a.Rhs) == 2 && slices.EqualFunc(a.Lhs, []ast.Expr{a.Rhs[1], a.Rhs[0]}, equal)
}

// onlyAsks reports the statement before a condition, unless it declares variables or makes a call whose error is checked.
func (b *body) onlyAsks(init ast.Stmt) {
	if init == nil {
		return
	}
	if a, ok := init.(*ast.AssignStmt); ok && (a.Tok == token.DEFINE || assignsError(a)) {
		return
	}
	b.report(b.source, b.line(init), "a condition changes outer state: move the statement before the condition")
}

// assignsError reports whether a assigns the results of a call, the last of them to a variable such as err or readErr.
func assignsError(a *ast.AssignStmt) bool {
	_, isCall := a.Rhs[0].(*ast.CallExpr)
	last := types.ExprString(a.Lhs[len(a.Lhs)-1])
	return isCall && len(a.Rhs) == 1 && strings.HasSuffix(strings.ToLower(last), "err")
}
