package expression

import (
	"slices"
	"strings"
	"sync"

	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/common/types"
)

// openVariables has the names of the variables whose type may have parameters, as the type of [] has. The type checker fills these in
// at the uses of the variable, also with other parts of the same type. So each use can double the type.
type openVariables map[string]bool

// declare adds the open variables of a macro. The macros around it must have been declared.
func (o openVariables) declare(c ast.ComprehensionExpr) {
	if o.isOpen(c.IterRange()) {
		o[c.IterVar()] = true
		o[c.IterVar2()] = true
	}
	if o.isOpen(c.AccuInit()) {
		o[c.AccuVar()] = true
	}
}

// isOpen reports whether the type of an expression may have parameters.
func (o openVariables) isOpen(e ast.Expr) bool {
	switch e.Kind() {
	case ast.LiteralKind:
		return !isScalarLiteral(e) // null stands for any optional value
	case ast.IdentKind:
		return o[identifier(e)]
	case ast.SelectKind:
		return o.isOpen(e.AsSelect().Operand())
	case ast.ListKind:
		return e.AsList().Size() == 0 || slices.ContainsFunc(e.AsList().Elements(), o.isOpen)
	case ast.MapKind:
		return e.AsMap().Size() == 0 || slices.ContainsFunc(e.AsMap().Entries(), o.isOpenEntry)
	case ast.CallKind:
		return o.isOpenCall(e.AsCall())
	default:
		return true
	}
}

func (o openVariables) isOpenEntry(e ast.EntryExpr) bool {
	return o.isOpen(e.AsMapEntry().Key()) || o.isOpen(e.AsMapEntry().Value())
}

func (o openVariables) isOpenCall(c ast.CallExpr) bool {
	switch c.FunctionName() {
	case operators.Index, operators.Add, operators.Conditional: // the operands determine the result
		return slices.ContainsFunc(c.Args(), o.isOpen)
	case "orValue":
		return !slices.ContainsFunc(c.Args(), isScalarLiteral)
	}
	// A generic function leaves its result open if an argument is dynamic. The parser takes optional.none() for a method of optional.
	generic := genericFunctions()
	if c.IsMemberFunction() && c.Target().Kind() == ast.IdentKind && generic[identifier(c.Target())+"."+c.FunctionName()] {
		return true
	}
	return generic[strings.TrimPrefix(c.FunctionName(), ".")]
}

// identifier returns the name in an identifier, which may be written with a leading dot.
func identifier(e ast.Expr) string { return strings.TrimPrefix(e.AsIdent(), ".") }

func isScalarLiteral(e ast.Expr) bool {
	return e.Kind() == ast.LiteralKind && e.AsLiteral() != types.NullValue
}

// genericFunctions has the names of the functions whose result has a type parameter.
var genericFunctions = sync.OnceValue(func() map[string]bool {
	names := map[string]bool{}
	for name, function := range deviceSyntax().Functions() {
		for _, overload := range function.OverloadDecls() {
			if hasParameter(overload.ResultType()) {
				names[name] = true
			}
		}
	}
	return names
})

func hasParameter(t *types.Type) bool {
	return t.Kind() == types.TypeParamKind || slices.ContainsFunc(t.Parameters(), hasParameter)
}
