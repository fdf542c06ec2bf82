package expression

import (
	"math"
	"regexp/syntax"
	"slices"
	"strings"
	"sync"

	celgo "github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/parser"
	resourcev1 "k8s.io/api/resource/v1"
	dracel "k8s.io/dynamic-resource-allocation/cel"

	"github.com/wherry-project/wherry/internal/base/regexpcost"
)

// MaxCompileCost limits the CompileCost of the selectors of one object. It allows thousands of usual selectors, and takes some seconds.
const MaxCompileCost = 1 << 26

const (
	// minCompileCost stands for the millisecond that every selector takes.
	minCompileCost = 4000
	// maxExpanded limits the length of an expression, times the copies that its macros may make.
	maxExpanded = 1 << 19
	// instructionCost is the cost of an instruction of a regular expression. It is high because the cache of selectors holds them.
	instructionCost = 1024
)

// deviceSyntax has the macros of device selectors.
var deviceSyntax = sync.OnceValue(func() *celgo.Env {
	return dracel.GetCompiler(deviceFeatures).CompileCELExpression("true", dracel.Options{}).Environment
})

// CompileCost estimates the work of compiling device selectors, or returns some number above MaxCompileCost. Kubernetes limits only
// their evaluation. But compiling cannot be cancelled, and its time and memory can double with every few bytes of an expression.
func CompileCost(selectors []resourcev1.DeviceSelector) uint64 {
	var sum float64
	for _, s := range selectors {
		if s.CEL != nil {
			sum += minCompileCost + textCost(s.CEL.Expression)
		}
		if sum > MaxCompileCost {
			return MaxCompileCost + 1
		}
	}
	return uint64(sum)
}

func textCost(text string) float64 {
	length := float64(len(text))
	// The parser copies the targets of these macros, so a chain of them is too large even to parse.
	doublings := strings.Count(text, "optMap") + strings.Count(text, "optFlatMap")
	if math.Ldexp(length, doublings) > maxExpanded {
		return math.Inf(1)
	}
	parsed, issues := deviceSyntax().Parse(text)
	if issues.Err() != nil {
		return length * length / 2 // the compiler reports the error
	}
	tree := parsed.NativeRep()
	return checkCost(tree, tree.Expr(), length) + patternsCost(tree)
}

// patternsCost estimates the work for constant regular expressions, which are compiled together with their selector.
func patternsCost(tree *ast.AST) (cost float64) {
	takesPattern := func(e ast.NavigableExpr) bool { return isCallOf(e, "matches", "find", "findAll") }
	for _, call := range ast.MatchDescendants(ast.NavigateAST(tree), takesPattern) {
		for _, argument := range call.AsCall().Args() {
			// The conversion of a literal, as in string(b"a"), is a constant too.
			for _, literal := range ast.MatchDescendants(ast.NavigateExpr(tree, argument), ast.KindMatcher(ast.LiteralKind)) {
				pattern, isText := literal.AsLiteral().ConvertToType(types.StringType).(types.String)
				if isText && cost <= MaxCompileCost { // even the estimate takes time
					cost += patternCost(string(pattern))
				}
			}
		}
	}
	return cost
}

func patternCost(pattern string) float64 {
	cost := float64(regexpcost.Parsing(pattern)) * instructionCost
	if cost > MaxCompileCost {
		return cost
	}
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return cost // the compiler reports the error
	}
	return cost + float64(regexpcost.Program(parsed))*instructionCost
}

// checkCost estimates the work of the type checker for a part of a text with some length. A type can outgrow its expression only
// through variables: each use of a variable can add a copy of the variable's type, and each variable can add the expression's depth.
func checkCost(tree *ast.AST, e ast.Expr, length float64) (cost float64) {
	if isCallOf(e, operators.LogicalAnd, operators.LogicalOr, operators.LogicalNot) { // its operands share neither variables nor types
		for _, operand := range e.AsCall().Args() {
			cost += checkCost(tree, operand, length)
		}
		return cost
	}
	nodes := ast.MatchDescendants(ast.NavigateExpr(tree, e), ast.AllMatcher())
	typeSize := float64(len(nodes))
	depth := 0
	variables := 0
	open := openVariables{}
	for _, n := range slices.Backward(nodes) { // outer macros first
		depth = max(depth, n.Depth())
		if n.Kind() != ast.ComprehensionKind {
			continue
		}
		open.declare(n.AsComprehension())
		for name, uses := range variableUses(n.AsComprehension()) {
			if open[name] {
				typeSize = math.Ldexp(typeSize, uses)
			} else {
				typeSize *= float64(uses)
			}
			variables++
		}
	}
	typeDepth := float64(depth * (variables + 1))
	return typeSize * (length + typeDepth*typeDepth)
}

func isCallOf(e ast.Expr, functions ...string) bool {
	return e.Kind() == ast.CallKind && slices.Contains(functions, e.AsCall().FunctionName())
}

// variableUses counts the uses of the variables that a macro declares. It leaves out the accumulator that only the macro can name.
func variableUses(c ast.ComprehensionExpr) map[string]int {
	declared := []string{c.IterVar(), c.IterVar2(), c.AccuVar()}
	uses := map[string]int{}
	count := ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() != ast.IdentKind {
			return
		}
		if name := identifier(e); name != parser.HiddenAccumulatorName && slices.Contains(declared, name) {
			uses[name]++
		}
	})
	for _, scope := range []ast.Expr{c.LoopCondition(), c.LoopStep(), c.Result()} {
		ast.PreOrderVisit(scope, count)
	}
	return uses
}
