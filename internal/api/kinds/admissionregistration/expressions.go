package admissionregistration

import (
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission/plugin/cel"

	"github.com/wherry-project/wherry/internal/api/expression"
)

// expressions checks that the expressions of an object can be compiled.
type expressions struct {
	compiler  cel.Compiler
	variables cel.OptionalVariableDeclarations
	errs      field.ErrorList
}

// check checks one expression. It skips empty expressions, which other rules report.
func (x *expressions) check(e cel.ExpressionAccessor, variables cel.OptionalVariableDeclarations, at *field.Path) {
	text := strings.TrimSpace(e.GetExpression())
	if text == "" {
		return
	}
	if why := expression.Problem(x.compiler, e, variables); why != "" {
		x.errs = append(x.errs, field.Invalid(at, text, why))
	}
}

func (x *expressions) conditions(all []admissionv1.MatchCondition, at *field.Path) {
	for i := range all {
		x.check(expression.Condition(&all[i]), x.variables, at.Index(i).Child("expression"))
	}
}

// webhookExpressions checks the match conditions of a webhook.
func webhookExpressions(conditions []admissionv1.MatchCondition, at *field.Path) field.ErrorList {
	if len(conditions) == 0 {
		return nil
	}
	x := expressions{compiler: expression.OfWebhooks(), variables: expression.WebhookVariables()}
	x.conditions(conditions, at)
	return x.errs
}

// policyExpressions checks a policy's variables and match conditions, and returns the checker for
// its remaining expressions.
func policyExpressions(
	params *admissionv1.ParamKind, variables []admissionv1.Variable, conditions []admissionv1.MatchCondition, at *field.Path,
) *expressions {
	x := &expressions{variables: cel.OptionalVariableDeclarations{HasParams: params != nil, HasAuthorizer: true}}
	c, err := expression.OfPolicy()
	if err != nil {
		x.errs = field.ErrorList{field.InternalError(at, err)}
		return x
	}
	x.compiler = c
	for i, v := range variables {
		if why := expression.Define(c, v, x.variables); why != "" && strings.TrimSpace(v.Expression) != "" {
			x.errs = append(x.errs, field.Invalid(at.Child("variables").Index(i).Child("expression"), v.Expression, why))
		}
	}
	x.conditions(conditions, at.Child("matchConditions"))
	return x
}

func validatingExpressions(s *admissionv1.ValidatingAdmissionPolicySpec, at *field.Path) field.ErrorList {
	x := policyExpressions(s.ParamKind, s.Variables, s.MatchConditions, at)
	if x.compiler == nil {
		return x.errs
	}
	for i, v := range s.Validations {
		itemAt := at.Child("validations").Index(i)
		x.check(expression.Check(v.Expression), x.variables, itemAt.Child("expression"))
		x.check(expression.Message(v.MessageExpression), cel.OptionalVariableDeclarations{HasParams: s.ParamKind != nil},
			itemAt.Child("messageExpression"))
	}
	for i, a := range s.AuditAnnotations {
		x.check(expression.Annotation(a.ValueExpression), x.variables, at.Child("auditAnnotations").Index(i).Child("valueExpression"))
	}
	return x.errs
}

func mutatingExpressions(s *admissionv1.MutatingAdmissionPolicySpec, at *field.Path) field.ErrorList {
	x := policyExpressions(s.ParamKind, s.Variables, s.MatchConditions, at)
	if x.compiler == nil {
		return x.errs
	}
	d := x.variables
	d.HasPatchTypes = true
	for i, m := range s.Mutations {
		itemAt := at.Child("mutations").Index(i)
		if m.JSONPatch != nil && m.PatchType == admissionv1.PatchTypeJSONPatch {
			x.check(expression.JSONPatch(m.JSONPatch.Expression), d, itemAt.Child("jsonPatch", "expression"))
		}
		if m.ApplyConfiguration != nil && m.PatchType == admissionv1.PatchTypeApplyConfiguration {
			x.check(expression.Apply(m.ApplyConfiguration.Expression), d, itemAt.Child("applyConfiguration", "expression"))
		}
	}
	return x.errs
}
