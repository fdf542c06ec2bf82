package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

// claimSpec matches the expressions that are, by their names, the spec of a claim.
var claimSpec = regexp.MustCompile(`(?i)(spec|claim|pvc)$`)

// volumeNameReaders lists the packages and files below internal/ that may follow a claim's volumeName without
// claims.VolumeOf, each with the reason.
var volumeNameReaders = []string{
	"volumestate/claims/",              // has VolumeOf
	"api/kinds/core/",                  // prints and validates the field
	"controllers/volume/",              // binds claims
	"nodeapi/assignment/names.go",      // goes by the phase Bound, which only the binder writes
	"apiserver/admission/userns.go",    // reads only the type of a volume that the claim may get later
	"apiserver/admission/volume.go",    // checks the reservation of a volume that is about to be bound
	"controllers/attachdetach/find.go", // only wakes the controller
	"health/problems/predecessor.go",   // accepts only a volume of a former claim with the same namespace and name
	"volumestate/transfers/target.go",  // checks the name before it creates the volume
}

// oneWayToVolumes checks that only claims.VolumeOf leads from a claim to its volume. Other code may compare
// a claim's volumeName, set it, and put it into a message.
func (b *body) oneWayToVolumes() {
	file, product := strings.CutPrefix(b.source.name, "internal/")
	exempt := func(prefix string) bool { return strings.HasPrefix(file, prefix) }
	if !product || b.testOnly(b.source.dir) || slices.ContainsFunc(volumeNameReaders, exempt) {
		return
	}
	var harmless []ast.Expr
	for n := range ast.Preorder(b.file) {
		harmless = append(harmless, harmlessOperands(n)...)
		s, ok := n.(*ast.SelectorExpr)
		if !ok || s.Sel.Name != "VolumeName" || !claimSpec.MatchString(types.ExprString(s.X)) {
			continue
		}
		if !slices.Contains(harmless, ast.Expr(s)) {
			b.report(b.source, b.line(n), "a claim's author can write any %s: use claims.VolumeOf", types.ExprString(s))
		}
	}
}

// harmlessOperands returns the operands of a node that it only compares, sets or formats.
func harmlessOperands(n ast.Node) []ast.Expr {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		if n.Op == token.EQL || n.Op == token.NEQ {
			return []ast.Expr{n.X, n.Y}
		}
	case *ast.AssignStmt:
		return n.Lhs
	case *ast.CallExpr:
		if len(n.Args) > 0 && isFormat(n.Args[0]) {
			return n.Args
		}
	}
	return nil
}

// isFormat reports whether an expression is the format of a message, with words and a verb.
func isFormat(e ast.Expr) bool {
	literal, ok := e.(*ast.BasicLit)
	return ok && strings.Contains(literal.Value, " %")
}
