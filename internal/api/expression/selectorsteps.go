package expression

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
	"sync"

	celgo "github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/common/types"
	resourcev1 "k8s.io/api/resource/v1"

	"github.com/wherry-project/wherry/internal/base/quantities"
	"github.com/wherry-project/wherry/internal/base/regexpcost"
)

// MaxSelectorSteps limits the sum of SelectorSteps over one claim's selectors. At worst, so many steps take a few seconds to compile,
// and tens of milliseconds to evaluate for one device.
const MaxSelectorSteps = 10_000

const (
	// stepsPerSelector and bytesPerStep stand for the work of parsing.
	stepsPerSelector = 10
	bytesPerStep     = 16
	// callPairsPerStep stands for the work of the type checker. For each call, it copies what it has inferred from all earlier calls.
	callPairsPerStep = 16
	// maxLiteral limits a string, in bytes. No allowed function makes a string longer, so this also limits the time of a step.
	maxLiteral = 256
)

// simpleFunctions are the functions and operators whose time and result do not outgrow their arguments.
// The function type is not among them: the type of its result contains the type of its argument.
var simpleFunctions = []string{
	operators.LogicalAnd, operators.LogicalOr, operators.LogicalNot, operators.Conditional, operators.In,
	operators.Equals, operators.NotEquals, operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals,
	operators.Negate, operators.Subtract, operators.Multiply, operators.Divide, operators.Modulo,
	"has", "hasValue", "value", "or", "orValue",
	"size", "contains", "startsWith", "endsWith", "lowerAscii", "upperAscii", "trim", "substring", "indexOf",
	"bool", "int", "uint", "double", "string", "dyn",
	"compareTo", "isGreaterThan", "isLessThan", "sign", "isInteger", "asInteger", "asApproximateFloat",
	"semver", "isSemver", "major", "minor", "patch",
}

// loopMacros are the loops that return a boolean. The other loops build lists or maps.
var loopMacros = []string{"all", "exists", "exists_one", "existsOne"}

// selectorParser leaves macros as calls, because their expansion can double the size of an expression.
var selectorParser = sync.OnceValues(func() (*celgo.Env, error) {
	return selectorEnvironment().Extend(celgo.ClearMacros())
})

// SelectorSteps estimates the work to compile a claim's selector and to evaluate it for one device. A step is about one operand or
// operator. A result above MaxSelectorSteps may be too low. The error names a syntax error, or a part of CEL that only a DeviceClass
// may use.
//
// Tenants write these selectors, and neither compiling nor a single function call can be cancelled. In all of CEL, the time and memory
// of both can double with every few bytes. So a claim may use only a subset in which no value and no type can grow.
func SelectorSteps(text string) (int, error) {
	parser, err := selectorParser()
	if err != nil {
		return 0, fmt.Errorf("create the parser: %w", err)
	}
	parsed, issues := parser.Parse(text)
	if problem := firstProblem(text, issues); problem != "" {
		return 0, errors.New(problem)
	}
	evaluation, err := scope{"device"}.steps(parsed.NativeRep().Expr())
	if err != nil {
		return 0, fmt.Errorf("%w; simplify the selector, or ask an administrator to put it into a DeviceClass", err)
	}
	parsing := stepsPerSelector + len(text)/bytesPerStep
	calls := len(ast.MatchDescendants(ast.NavigateAST(parsed.NativeRep()), ast.KindMatcher(ast.CallKind)))
	typeChecking := calls * calls / callPairsPerStep
	return parsing + typeChecking + evaluation, nil
}

// scope has the names of the variables that an expression can use.
type scope []string

// steps returns the steps to evaluate an expression, or an error if a claim may not use a part of it.
func (s scope) steps(e ast.Expr) (int, error) {
	switch e.Kind() {
	case ast.IdentKind:
		// Other names stand for types or libraries. For example, sets.contains(a, b) would pass as the contains of strings.
		if !slices.Contains(s, e.AsIdent()) {
			return 0, fmt.Errorf("a claim's selector cannot use %s, which is not a variable", e.AsIdent())
		}
		return 1, nil
	case ast.LiteralKind:
		if text, _ := stringLiteral(e); len(text) > maxLiteral {
			return 0, fmt.Errorf("a string in a claim's selector may have at most %d bytes", maxLiteral)
		}
		return 1, nil
	case ast.SelectKind:
		return s.selectionSteps(e.AsSelect().Operand())
	case ast.ListKind:
		if !isConstantList(e) {
			return 0, errors.New("a list in a claim's selector must have one or more strings, numbers or booleans, and nothing else")
		}
		return s.operationSteps(e.AsList().Elements()...)
	case ast.CallKind:
		return s.callSteps(e.AsCall())
	default:
		return 0, errors.New("a claim's selector cannot build maps or objects")
	}
}

// operationSteps returns one step for an operation, plus the steps of its operands.
func (s scope) operationSteps(operands ...ast.Expr) (int, error) {
	sum := 1
	for _, e := range operands {
		steps, err := s.steps(e)
		if err != nil {
			return 0, err
		}
		sum += steps
	}
	return capped(sum), nil
}

// capped keeps the product of nested loops from overflowing.
func capped(steps int) int { return min(steps, MaxSelectorSteps+1) }

// callSteps must check every operand of a call, including its target: the compiler also works through calls that it then refuses.
func (s scope) callSteps(c ast.CallExpr) (int, error) {
	name := c.FunctionName()
	args := c.Args()
	switch {
	case slices.Contains(simpleFunctions, name) && c.IsMemberFunction():
		return s.operationSteps(slices.Concat([]ast.Expr{c.Target()}, args)...)
	case slices.Contains(simpleFunctions, name):
		return s.operationSteps(args...)
	case name == operators.Index, name == operators.OptIndex, name == operators.OptSelect:
		return s.selectionSteps(args...)
	case isFunction(c, "quantity", 1):
		return quantitySteps(args[0])
	case isMethod(c, "matches", 1): // in matches(text, pattern), CEL would compile the text as a pattern too
		return s.matchSteps(c.Target(), args[0])
	case isMethod(c, "bind", 3) && isIdent(c.Target(), "cel"): // cel.bind(name, value, body)
		return s.bindSteps(args[0], args[1], args[2])
	case isLoop(c): // items.all(names…, body)
		last := len(args) - 1
		return s.loopSteps(c.Target(), args[:last], args[last])
	default:
		return 0, fmt.Errorf("a claim's selector cannot use %s", strings.Trim(name, "_"))
	}
}

// selectionSteps returns the steps of a.b, a.?b, a[b] or a[?b]. The first operand is a.
func (s scope) selectionSteps(operands ...ast.Expr) (int, error) {
	// CEL would move the selection into both branches. The time to plan and evaluate that doubles with each nested conditional.
	if from := operands[0]; from.Kind() == ast.CallKind && from.AsCall().FunctionName() == operators.Conditional {
		return 0, errors.New("a claim's selector cannot use (c ? a : b).name in place of c ? a.name : b.name")
	}
	return s.operationSteps(operands...)
}

// quantitySteps needs a literal, because the time of a comparison grows with a quantity's exponent.
func quantitySteps(argument ast.Expr) (int, error) {
	text, ok := stringLiteral(argument)
	if !ok || len(text) > maxLiteral {
		return 0, errors.New(`in a claim's selector, the argument of quantity must be a literal, such as "1Gi"`)
	}
	if _, err := quantities.Parse(text); errors.Is(err, quantities.ErrExponent) {
		return 0, err
	}
	return 1 + len(text), nil
}

func (s scope) matchSteps(subject, pattern ast.Expr) (int, error) {
	text, ok := stringLiteral(pattern)
	if !ok {
		return 0, errors.New("in a claim's selector, the pattern of matches must be a literal")
	}
	steps, err := s.operationSteps(subject, pattern)
	if err != nil {
		return 0, err
	}
	steps += regexpcost.Parsing(text)
	if steps > MaxSelectorSteps {
		return capped(steps), nil // too costly to parse
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return steps, nil // the compiler reports the error
	}
	return capped(steps + regexpcost.Program(parsed)), nil
}

func (s scope) bindSteps(name, value, body ast.Expr) (int, error) {
	if !isPath(value) {
		return 0, errors.New("in a claim's selector, cel.bind can name only attributes and capacities of the device")
	}
	return s.macroSteps(value, []ast.Expr{name}, body, 1)
}

func (s scope) loopSteps(items ast.Expr, names []ast.Expr, body ast.Expr) (int, error) {
	switch {
	case items.Kind() == ast.ListKind:
		return s.macroSteps(items, names, body, items.AsList().Size())
	case isPath(items):
		return s.macroSteps(items, names, body, resourcev1.ResourceSliceMaxAttributesAndCapacitiesPerDevice)
	default:
		return 0, errors.New("a claim's selector can loop only over a list of literals, or over attributes and capacities of the device")
	}
}

// macroSteps returns the steps of a macro that takes its variables from a value, and evaluates its body at most so many times.
func (s scope) macroSteps(value ast.Expr, names []ast.Expr, body ast.Expr, times int) (int, error) {
	steps, err := s.operationSteps(value)
	if err != nil {
		return 0, err
	}
	inner := slices.Clone(s)
	for _, name := range names {
		if !isVariableName(name) {
			return 0, errors.New("a variable in a claim's selector needs a simple name other than device")
		}
		inner = append(inner, name.AsIdent())
	}
	each, err := inner.operationSteps(body)
	if err != nil {
		return 0, err
	}
	return capped(steps + times*each), nil
}

// isPath reports whether an expression only selects a part of the device or of a variable, as device.attributes["a"].?b.orValue(1)
// does. Only a path may give a variable its value, because the type of a path is fixed. Another expression, such as dyn(1).value(),
// can leave its type open. The type checker then infers the type from the variable's uses, each of which can double it.
func isPath(e ast.Expr) bool {
	switch e.Kind() {
	case ast.IdentKind:
		return true // scope.steps accepts only variables
	case ast.SelectKind:
		return isPath(e.AsSelect().Operand())
	case ast.CallKind:
		return isPathCall(e.AsCall())
	default:
		return false
	}
}

func isPathCall(c ast.CallExpr) bool {
	switch c.FunctionName() {
	case operators.OptSelect:
		return isPath(c.Args()[0])
	case operators.Index, operators.OptIndex:
		return isMapOfDevice(c.Args()[0])
	case "orValue":
		return isMethod(c, "orValue", 1) && isPath(c.Target()) && isScalar(c.Args()[0])
	default:
		return false
	}
}

// isMapOfDevice reports whether an expression is device.attributes or device.capacity.
func isMapOfDevice(e ast.Expr) bool {
	return e.Kind() == ast.SelectKind && isIdent(e.AsSelect().Operand(), "device")
}

// isVariableName reports whether a macro may define a name. isMapOfDevice relies on the meaning of device, and a name with a leading
// dot refers to the global scope.
func isVariableName(e ast.Expr) bool {
	return e.Kind() == ast.IdentKind && e.AsIdent() != "device" && !strings.HasPrefix(e.AsIdent(), ".")
}

func isIdent(e ast.Expr, name string) bool {
	return e.Kind() == ast.IdentKind && e.AsIdent() == name
}

// isFunction reports whether a call has the form name(…), with so many arguments.
func isFunction(c ast.CallExpr, name string, args int) bool {
	return !c.IsMemberFunction() && c.FunctionName() == name && len(c.Args()) == args
}

// isMethod reports whether a call has the form target.name(…), with so many arguments.
func isMethod(c ast.CallExpr, name string, args int) bool {
	return c.IsMemberFunction() && c.FunctionName() == name && len(c.Args()) == args
}

// isLoop reports whether a call is one of the loopMacros, with one or two variables and a body.
func isLoop(c ast.CallExpr) bool {
	return slices.ContainsFunc(loopMacros, func(name string) bool { return isMethod(c, name, 2) || isMethod(c, name, 3) })
}

func isConstantList(e ast.Expr) bool {
	elements := e.AsList().Elements()
	return len(elements) > 0 && !slices.ContainsFunc(elements, func(e ast.Expr) bool { return !isScalar(e) })
}

func isScalar(e ast.Expr) bool {
	return e.Kind() == ast.LiteralKind && e.AsLiteral() != types.NullValue
}

// stringLiteral returns the text of a literal with a string or bytes.
func stringLiteral(e ast.Expr) (text string, ok bool) {
	if e.Kind() != ast.LiteralKind {
		return "", false
	}
	switch v := e.AsLiteral().(type) {
	case types.String:
		return string(v), true
	case types.Bytes:
		return string(v), true
	default:
		return "", false
	}
}
