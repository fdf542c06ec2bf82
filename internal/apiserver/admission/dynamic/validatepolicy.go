package dynamic

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	celtypes "github.com/google/cel-go/common/types"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	celconfig "k8s.io/apiserver/pkg/apis/cel"

	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxFailures and maxAnnotation bound what policies add to the audit log, as in Kubernetes.
	maxFailures, maxAnnotation = 50, 10 << 10
)

func validatingPolicy(obj *admissionv1.ValidatingAdmissionPolicy) *policy {
	s := &obj.Spec
	p := newPolicy(obj.Name, s.MatchConstraints, s.ParamKind, s.FailurePolicy, s.MatchConditions, s.Variables)
	if p.broken != nil {
		return p
	}
	p.validations = s.Validations
	p.annotations = s.AuditAnnotations
	checks := make([]cel.ExpressionAccessor, len(s.Validations))
	messages := make([]cel.ExpressionAccessor, len(s.Validations))
	for i, v := range s.Validations {
		checks[i] = expression.Check(v.Expression)
		if v.MessageExpression != "" {
			messages[i] = expression.Message(v.MessageExpression)
		}
	}
	values := make([]cel.ExpressionAccessor, len(s.AuditAnnotations))
	for i, a := range s.AuditAnnotations {
		values[i] = expression.Annotation(a.ValueExpression)
	}
	p.checks = p.compile(checks, p.variables())
	p.values = p.compile(values, p.variables())
	p.messages = p.compile(messages, cel.OptionalVariableDeclarations{HasParams: p.params != nil})
	return p
}

// denial is the result of a validation that failed or could not be evaluated.
type denial struct {
	policy, binding string
	index           int // index of the validation
	message         string
	reason          metav1.StatusReason
}

// Error implements error.
func (d *denial) Error() string {
	by := fmt.Sprintf("ValidatingAdmissionPolicy '%s'", d.policy)
	if d.binding != "" {
		by += fmt.Sprintf(" with binding '%s'", d.binding)
	}
	return by + " denied request: " + d.message
}

// validatePolicies evaluates the validating policies. It continues after a denial, because some
// policies only warn or write to the audit log.
func (p *Plugins) validatePolicies(ctx context.Context, r *request) error {
	uses, problems := p.uses(ctx, r, validatingPolicies, validatingBindings)
	var refused, audited []*denial
	for _, f := range problems {
		if f.policy.ignore {
			continue
		}
		d := &denial{policy: f.policy.name, message: f.cause.Error()}
		if f.binding != nil {
			d.binding = f.binding.name
		}
		refused = append(refused, d)
	}
	actions := map[*denial][]admissionv1.ValidationAction{}
	notes := map[string][]string{}
	for _, u := range uses {
		failed, broken := p.validateOne(ctx, r, u, notes)
		refused = append(refused, broken...)
		for _, d := range failed {
			actions[d] = u.binding.actions
			for _, a := range u.binding.actions {
				switch a {
				case admissionv1.Deny:
					refused = append(refused, d)
				case admissionv1.Audit:
					audited = append(audited, d)
				case admissionv1.Warn:
					r.Warnings = append(r.Warnings,
						fmt.Sprintf("Validation failed for ValidatingAdmissionPolicy '%s' with binding '%s': %s",
							d.policy, d.binding, d.message))
				}
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(notes)) {
		r.Annotate(key, strings.Join(notes[key], ", "))
	}
	if len(audited) > 0 {
		if err := r.audit(audited[:min(len(audited), maxFailures)], actions); err != nil {
			return apierr.Internal(err)
		}
	}
	if len(refused) == 0 {
		return nil
	}
	return r.forbidden(refused[0])
}

// audit adds failed validations to the audit annotations.
func (r *request) audit(failed []*denial, actions map[*denial][]admissionv1.ValidationAction) error {
	type failure struct {
		Message           string                         `json:"message"`
		Policy            string                         `json:"policy"`
		Binding           string                         `json:"binding"`
		ExpressionIndex   int                            `json:"expressionIndex"`
		ValidationActions []admissionv1.ValidationAction `json:"validationActions"`
	}
	out := make([]failure, len(failed))
	for i, d := range failed {
		out[i] = failure{d.message, d.policy, d.binding, d.index, actions[d]}
	}
	b, err := json.Marshal(out)
	if err == nil {
		r.Annotate("validation.policy.admission.k8s.io/validation_failure", string(b))
	}
	return err
}

// forbidden converts a denial to an API error.
func (r *request) forbidden(d *denial) error {
	st := apierr.StatusOf(apierr.Forbidden(r.Requested.KeyResource(), r.attributes.GetName(), d))
	st.Reason = d.reason
	switch d.reason {
	case metav1.StatusReasonForbidden:
		st.Code = http.StatusForbidden
	case metav1.StatusReasonUnauthorized:
		st.Code = http.StatusUnauthorized
	case metav1.StatusReasonRequestEntityTooLarge:
		st.Code = http.StatusRequestEntityTooLarge
	default:
		st.Reason = metav1.StatusReasonInvalid
		st.Code = http.StatusUnprocessableEntity
	}
	st.Details.Causes = append(st.Details.Causes, metav1.StatusCause{Message: d.Error()})
	return apierr.FromStatus(st)
}

// validateOne evaluates a policy and adds its audit annotations to notes. The binding's validationActions
// apply to the denials in failed. The denials in broken always reject the request.
func (p *Plugins) validateOne(ctx context.Context, r *request, u use, notes map[string][]string) (failed, broken []*denial) {
	deny := func(message string) *denial {
		return &denial{policy: u.policy.name, binding: u.binding.name, message: message}
	}
	erroneous := func(err error) []*denial {
		if u.policy.ignore {
			return nil
		}
		return []*denial{deny(err.Error())}
	}
	e, ok, err := p.evaluate(ctx, r, u)
	if err != nil {
		return erroneous(err), nil
	}
	if !ok {
		return nil, nil
	}
	results, left, err := u.policy.checks.ForInput(ctx, e.object, e.request, e.bindings, e.namespace, celconfig.RuntimeCELCostBudget)
	if err != nil {
		return erroneous(err), nil
	}
	plain := cel.OptionalVariableBindings{VersionedParams: u.params}
	messages, _, tooLong := u.policy.messages.ForInput(ctx, e.object, e.request, plain, e.namespace, left)
	for i, result := range results {
		v := &u.policy.validations[i]
		var d *denial
		switch {
		case result.Error != nil:
			err = result.Error
		case tooLong != nil:
			err = fmt.Errorf("failed messageExpression: %w", tooLong)
		case result.EvalResult != celtypes.True:
			d = deny(messageOf(v, messages, i))
			if v.Reason != nil {
				d.reason = *v.Reason
			}
		}
		if err != nil {
			if found := erroneous(err); len(found) > 0 {
				d = found[0]
			}
			err = nil
		}
		if d != nil {
			d.index = i
			failed = append(failed, d)
		}
	}
	values, _, err := u.policy.values.ForInput(ctx, e.object, e.request, plain, e.namespace, celconfig.RuntimeCELCostBudget)
	if err != nil {
		return append(failed, erroneous(err)...), nil
	}
	for i, value := range values {
		if value.Error != nil {
			broken = append(broken, erroneous(value.Error)...)
			continue
		}
		text, _ := value.EvalResult.Value().(string)
		key := u.policy.name + "/" + u.policy.annotations[i].Key
		text = strings.TrimSpace(text)
		text = text[:min(len(text), maxAnnotation)]
		if text != "" && !slices.Contains(notes[key], text) {
			notes[key] = append(notes[key], text)
		}
	}
	return failed, broken
}

// messageOf returns the message of a failed validation.
func messageOf(v *admissionv1.Validation, messages []cel.EvaluationResult, i int) string {
	if i < len(messages) && messages[i].Error == nil && messages[i].EvalResult != nil {
		text, _ := messages[i].EvalResult.Value().(string)
		text = strings.TrimSpace(text)
		if text != "" && len(text) <= celconfig.MaxEvaluatedMessageExpressionSizeBytes && !strings.Contains(text, "\n") {
			return text
		}
	}
	if text := strings.TrimSpace(v.Message); text != "" {
		return text
	}
	return "failed expression: " + strings.TrimSpace(v.Expression)
}
