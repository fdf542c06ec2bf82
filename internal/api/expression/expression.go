// Package expression compiles the expressions (CEL) of admission webhooks and policies with the
// variables, functions and cost limits that Kubernetes gives them.
package expression

import (
	"sync"

	celgo "github.com/google/cel-go/cel"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	"k8s.io/apiserver/pkg/admission/plugin/policy/mutating/patch"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"
	"k8s.io/apiserver/pkg/cel/environment"
)

// Expression is an expression with the types that its value may have.
type Expression struct {
	Name, Text string
	Types      []*celgo.Type
}

// GetName implements cel.NamedExpressionAccessor.
func (e *Expression) GetName() string { return e.Name }

// GetExpression implements cel.ExpressionAccessor.
func (e *Expression) GetExpression() string { return e.Text }

// ReturnTypes implements cel.ExpressionAccessor.
func (e *Expression) ReturnTypes() []*celgo.Type { return e.Types }

// Check returns an expression that must be true.
func Check(text string) *Expression {
	return &Expression{Text: text, Types: []*celgo.Type{celgo.BoolType}}
}

// Message returns an expression for the message of a failed check.
func Message(text string) *Expression {
	return &Expression{Text: text, Types: []*celgo.Type{celgo.StringType}}
}

// Annotation returns an expression for the value of an audit annotation.
func Annotation(text string) *Expression {
	return &Expression{Text: text, Types: []*celgo.Type{celgo.StringType, celgo.NullType}}
}

// JSONPatch returns an expression for a list of patch operations.
func JSONPatch(text string) cel.ExpressionAccessor {
	return &patch.JSONPatchCondition{Expression: text}
}

// Apply returns an expression for the fields to set.
func Apply(text string) cel.ExpressionAccessor {
	return &patch.ApplyConfigurationCondition{Expression: text}
}

// Condition returns an expression that decides whether a webhook or policy matches a request.
func Condition(c *admissionv1.MatchCondition) cel.ExpressionAccessor {
	return (*matchconditions.MatchCondition)(c)
}

// Problem returns the compilation error of an expression with the given optional variables, or "".
func Problem(c cel.Compiler, e cel.ExpressionAccessor, d cel.OptionalVariableDeclarations) string {
	if r := c.CompileCELExpression(e, d, environment.NewExpressions); r.Error != nil {
		return r.Error.Detail
	}
	return ""
}

// compiler compiles the expressions of webhooks. It is created on first use, to save memory.
var compiler = sync.OnceValue(func() cel.Compiler { return cel.NewCompiler(environments()) })

// OfWebhooks returns the compiler for the match conditions of webhooks.
func OfWebhooks() cel.Compiler { return compiler() }

// OfPolicy returns a compiler for one policy, whose expressions share variables.
func OfPolicy() (*cel.CompositedCompiler, error) { return cel.NewCompositedCompiler(environments()) }

// Define adds a variable of a policy to its compiler. It returns the compilation error, or "".
func Define(c *cel.CompositedCompiler, v admissionv1.Variable, d cel.OptionalVariableDeclarations) string {
	e := &Expression{v.Name, v.Expression, []*celgo.Type{celgo.AnyType, celgo.DynType}}
	if r := c.CompileAndStoreVariable(e, d, environment.StoredExpressions); r.Error != nil {
		return r.Error.Detail
	}
	return ""
}

// Conditions compiles the match conditions of a webhook. An expression that is not valid gives an error for
// each request.
func Conditions(all []admissionv1.MatchCondition) cel.ConditionEvaluator {
	out := make([]cel.CompilationResult, len(all))
	for i := range all {
		out[i] = compiler().CompileCELExpression(Condition(&all[i]), WebhookVariables(), environment.StoredExpressions)
	}
	return cel.NewCondition(out)
}

// WebhookVariables returns the optional variables that the match conditions of webhooks have.
func WebhookVariables() cel.OptionalVariableDeclarations {
	return cel.OptionalVariableDeclarations{HasAuthorizer: true}
}
