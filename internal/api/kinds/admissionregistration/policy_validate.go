package admissionregistration

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/util/jsonpath"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	maxAuditAnnotations = 20
	maxAuditExpression  = 5 << 10
	// reservedWords are not identifiers in CEL.
	reservedWords = "as break const continue else false for function if import in let loop namespace null package return true " +
		"var void while"
)

// identifier matches valid CEL identifiers.
var identifier = regexp.MustCompile(`^[_a-zA-Z][_a-zA-Z0-9]*$`)

func validatePolicy(p *admissionv1.ValidatingAdmissionPolicy) field.ErrorList {
	s := &p.Spec
	at := field.NewPath("spec")
	errs := validateFailure(s.FailurePolicy, at)
	errs = append(errs, validateScope(s.ParamKind, s.MatchConstraints, s.MatchConditions, s.Variables, at)...)
	if len(s.Validations) == 0 && len(s.AuditAnnotations) == 0 {
		const need = "validations or auditAnnotations must contain at least one item"
		errs = append(errs, field.Required(at.Child("validations"), need), field.Required(at.Child("auditAnnotations"), need))
	}
	for i := range s.Validations {
		errs = append(errs, validateValidation(&s.Validations[i], at.Child("validations").Index(i))...)
	}
	errs = append(errs, validateAudit(p.Name, s.AuditAnnotations, at.Child("auditAnnotations"))...)
	return append(errs, validatingExpressions(s, at)...)
}

func validatePolicyStatus(p, _ *admissionv1.ValidatingAdmissionPolicy) field.ErrorList {
	at := field.NewPath("status")
	errs := metavalidation.ValidateConditions(p.Status.Conditions, at.Child("conditions"))
	for i, w := range ptr.Deref(p.Status.TypeChecking, admissionv1.TypeChecking{}).ExpressionWarnings {
		warningAt := at.Child("typeChecking", "expressionWarnings").Index(i)
		ref := strings.TrimSpace(w.FieldRef)
		errs = slices.Concat(errs, api.Required(warningAt.Child("warning"), w.Warning), api.Required(warningAt.Child("fieldRef"), ref))
		if _, err := jsonpath.Parse("fieldRef", "{"+ref+"}"); err != nil {
			errs = append(errs, field.Invalid(warningAt.Child("fieldRef"), ref, "must be a JSONPath: "+err.Error()))
		}
	}
	return errs
}

func validateFailure(p *admissionv1.FailurePolicyType, at *field.Path) field.ErrorList {
	if p == nil {
		return field.ErrorList{field.Required(at.Child("failurePolicy"), "")}
	}
	return oneOf(at.Child("failurePolicy"), *p, failurePolicies())
}

// validateScope checks the fields that both kinds of policies have.
func validateScope(k *admissionv1.ParamKind, m *admissionv1.MatchResources, conditions []admissionv1.MatchCondition,
	variables []admissionv1.Variable, at *field.Path,
) field.ErrorList {
	var errs field.ErrorList
	if k != nil {
		errs = validateParamKind(k, at.Child("paramKind"))
	}
	if m == nil {
		errs = append(errs, field.Required(at.Child("matchConstraints"), ""))
	} else {
		errs = append(errs, validateMatch(m, at.Child("matchConstraints"))...)
		if len(m.ResourceRules) == 0 {
			errs = append(errs, field.Required(at.Child("matchConstraints", "resourceRules"), ""))
		}
	}
	errs = append(errs, validateConditions(conditions, at.Child("matchConditions"))...)
	for i, v := range variables {
		variableAt := at.Child("variables").Index(i)
		if v.Name == "" {
			errs = append(errs, field.Required(variableAt.Child("name"), "name is not specified"))
		} else if !identifier.MatchString(v.Name) || slices.Contains(strings.Fields(reservedWords), v.Name) {
			errs = append(errs, field.Invalid(variableAt.Child("name"), v.Name, "name is not a valid CEL identifier"))
		}
		if strings.TrimSpace(v.Expression) == "" {
			errs = append(errs, field.Required(variableAt.Child("expression"), "expression is not specified"))
		}
	}
	return errs
}

func validateParamKind(k *admissionv1.ParamKind, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if k.APIVersion == "" {
		errs = append(errs, field.Required(at.Child("apiVersion"), ""))
	} else {
		group, version, ok := strings.Cut(k.APIVersion, "/")
		if !ok {
			group = ""
			version = k.APIVersion
		}
		if group != "" {
			errs = append(errs, api.Invalid(at.Child("apiVersion"), k.APIVersion, utilvalidation.IsDNS1123Subdomain(group))...)
		}
		errs = append(errs, api.Invalid(at.Child("apiVersion"), k.APIVersion, utilvalidation.IsDNS1035Label(version))...)
	}
	if k.Kind == "" {
		errs = append(errs, field.Required(at.Child("kind"), ""))
	} else if bad := utilvalidation.IsDNS1035Label(strings.ToLower(k.Kind)); len(bad) > 0 {
		errs = append(errs,
			field.Invalid(at.Child("kind"), k.Kind, "may have mixed case, but should otherwise match: "+strings.Join(bad, ",")))
	}
	return errs
}

func validateMatch(m *admissionv1.MatchResources, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if m.MatchPolicy == nil {
		errs = append(errs, field.Required(at.Child("matchPolicy"), ""))
	} else {
		errs = append(errs, oneOf(at.Child("matchPolicy"), *m.MatchPolicy, matchPolicies())...)
	}
	errs = append(errs, validateSelector(m.NamespaceSelector, at.Child("namespaceSelector"))...)
	errs = append(errs, validateSelector(m.ObjectSelector, at.Child("objectSelector"))...)
	for i := range m.ResourceRules {
		errs = append(errs, validateNamed(&m.ResourceRules[i], at.Child("resourceRules").Index(i))...)
	}
	for i := range m.ExcludeResourceRules {
		errs = append(errs, validateNamed(&m.ExcludeResourceRules[i], at.Child("excludeResourceRules").Index(i))...)
	}
	return errs
}

func validateNamed(r *admissionv1.NamedRuleWithOperations, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, name := range r.ResourceNames {
		nameAt := at.Child("resourceNames").Index(i)
		errs = append(errs, api.Invalid(nameAt, name, content.IsPathSegmentName(name))...)
		if slices.Contains(r.ResourceNames[:i], name) {
			errs = append(errs, field.Duplicate(nameAt, name))
		}
	}
	return append(errs, validateOperations(&r.RuleWithOperations, at)...)
}

func validateValidation(v *admissionv1.Validation, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	message := strings.TrimSpace(v.Message)
	if strings.TrimSpace(v.Expression) == "" {
		errs = append(errs, field.Required(at.Child("expression"), "expression is not specified"))
	}
	if v.MessageExpression != "" && strings.TrimSpace(v.MessageExpression) == "" {
		errs = append(errs, field.Invalid(at.Child("messageExpression"), v.MessageExpression, "must be non-empty if specified"))
	}
	switch {
	case v.Message != "" && message == "":
		errs = append(errs, field.Invalid(at.Child("message"), v.Message, "message must be non-empty if specified"))
	case strings.ContainsAny(message, "\r\n"):
		errs = append(errs, field.Invalid(at.Child("message"), v.Message, "message must not contain line breaks"))
	}
	if v.Reason != nil {
		errs = append(errs, oneOf(at.Child("reason"), *v.Reason, []metav1.StatusReason{
			metav1.StatusReasonForbidden, metav1.StatusReasonInvalid, metav1.StatusReasonRequestEntityTooLarge,
		})...)
	}
	return errs
}

func validateAudit(policy string, all []admissionv1.AuditAnnotation, at *field.Path) field.ErrorList {
	errs := api.MaxItems(at, len(all), maxAuditAnnotations)
	seen := map[string]bool{}
	for i, a := range all {
		itemAt := at.Index(i)
		errs = append(errs, api.Invalid(itemAt.Child("key"), a.Key, utilvalidation.IsQualifiedName(policy+"/"+a.Key))...)
		if text := strings.TrimSpace(a.ValueExpression); text == "" {
			errs = append(errs, field.Required(itemAt.Child("valueExpression"), "valueExpression is not specified"))
		} else if len(text) > maxAuditExpression {
			errs = append(errs, field.TooLong(itemAt.Child("valueExpression"), "", maxAuditExpression))
		}
		if seen[a.Key] {
			errs = append(errs, field.Duplicate(itemAt.Child("key"), a.Key))
		}
		seen[a.Key] = true
	}
	return errs
}

func validateMutatingPolicy(p *admissionv1.MutatingAdmissionPolicy) field.ErrorList {
	s := &p.Spec
	at := field.NewPath("spec")
	errs := validateFailure(s.FailurePolicy, at)
	errs = append(errs, validateScope(s.ParamKind, s.MatchConstraints, s.MatchConditions, s.Variables, at)...)
	errs = append(errs, validateNoDelete(s.MatchConstraints, at.Child("matchConstraints"))...)
	if len(s.Mutations) == 0 {
		errs = append(errs, field.Required(at.Child("mutations"), "mutations must contain at least one item"))
	}
	for i := range s.Mutations {
		errs = append(errs, validateMutation(&s.Mutations[i], at.Child("mutations").Index(i))...)
	}
	errs = append(errs, mutatingExpressions(s, at)...)
	if s.ReinvocationPolicy == "" {
		return append(errs, field.Required(at.Child("reinvocationPolicy"), ""))
	}
	return append(errs, oneOf(at.Child("reinvocationPolicy"), s.ReinvocationPolicy, reinvocations())...)
}

func validateMutation(m *admissionv1.Mutation, at *field.Path) field.ErrorList {
	types := []admissionv1.PatchType{admissionv1.PatchTypeApplyConfiguration, admissionv1.PatchTypeJSONPatch}
	switch m.PatchType {
	case "":
		return field.ErrorList{field.Required(at.Child("patchType"), "")}
	case admissionv1.PatchTypeApplyConfiguration:
		expression := ""
		set := m.ApplyConfiguration != nil
		if set {
			expression = m.ApplyConfiguration.Expression
		}
		return validateChange(m.PatchType, at, "applyConfiguration", set, expression, "jsonPatch", m.JSONPatch != nil)
	case admissionv1.PatchTypeJSONPatch:
		expression := ""
		set := m.JSONPatch != nil
		if set {
			expression = m.JSONPatch.Expression
		}
		return validateChange(m.PatchType, at, "jsonPatch", set, expression, "applyConfiguration", m.ApplyConfiguration != nil)
	}
	return field.ErrorList{field.NotSupported(at.Child("patchType"), m.PatchType, types)}
}

// validateChange checks that only the field for the patch type is set.
func validateChange(
	t admissionv1.PatchType, at *field.Path, name string, set bool, expression, other string, otherSet bool,
) field.ErrorList {
	var errs field.ErrorList
	if !set {
		errs = append(errs, field.Required(at.Child(name), fmt.Sprintf("must be specified when patchType is %s", t)))
	} else if strings.TrimSpace(expression) == "" {
		errs = append(errs, field.Required(at.Child(name, "expression"), "expression is not specified"))
	}
	if otherSet {
		errs = append(errs, field.Invalid(at.Child(other), "{"+other+"}", fmt.Sprintf("must not be specified when patchType is %s", t)))
	}
	return errs
}

func validateBinding(b *admissionv1.ValidatingAdmissionPolicyBinding) field.ErrorList {
	at := field.NewPath("spec")
	errs := validateBound(b.Spec.PolicyName, b.Spec.ParamRef, b.Spec.MatchResources, at)
	actions := at.Child("validationActions")
	if len(b.Spec.ValidationActions) == 0 {
		return append(errs, field.Required(actions, "at least one validation action is required"))
	}
	for i, a := range b.Spec.ValidationActions {
		errs = append(errs,
			oneOf(actions.Index(i), a, []admissionv1.ValidationAction{admissionv1.Audit, admissionv1.Deny, admissionv1.Warn})...)
		if slices.Contains(b.Spec.ValidationActions[:i], a) {
			errs = append(errs, field.Duplicate(actions.Index(i), a))
		}
	}
	if slices.Contains(b.Spec.ValidationActions, admissionv1.Deny) && slices.Contains(b.Spec.ValidationActions, admissionv1.Warn) {
		errs = append(errs, field.Invalid(actions, b.Spec.ValidationActions, "must not contain both Deny and Warn (repeating the same "+
			"validation failure information in the API response and headers serves no purpose)"))
	}
	return errs
}

func validateMutatingBinding(b *admissionv1.MutatingAdmissionPolicyBinding) field.ErrorList {
	s := &b.Spec
	at := field.NewPath("spec")
	return append(validateBound(s.PolicyName, s.ParamRef, s.MatchResources, at),
		validateNoDelete(s.MatchResources, at.Child("matchResources"))...)
}

// validateNoDelete refuses rules for deletions, which have no object to mutate.
func validateNoDelete(m *admissionv1.MatchResources, at *field.Path) (errs field.ErrorList) {
	for i, rule := range ptr.Deref(m, admissionv1.MatchResources{}).ResourceRules {
		if slices.Contains(rule.Operations, admissionv1.Delete) {
			errs = append(errs, field.NotSupported(at.Child("resourceRules").Index(i).Child("operations"), admissionv1.Delete,
				[]admissionv1.OperationType{admissionv1.OperationAll, admissionv1.Connect, admissionv1.Create, admissionv1.Update}))
		}
	}
	return errs
}

func validateBound(policy string, ref *admissionv1.ParamRef, m *admissionv1.MatchResources, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if policy == "" {
		errs = append(errs, field.Required(at.Child("policyName"), ""))
	} else {
		errs = append(errs, api.Invalid(at.Child("policyName"), policy, validation.NameIsDNSSubdomain(policy, false))...)
	}
	if ref != nil {
		errs = append(errs, validateParamRef(ref, at.Child("paramRef"))...)
	}
	if m != nil {
		errs = append(errs, validateMatch(m, at.Child("matchResources"))...)
	}
	return errs
}

func validateParamRef(r *admissionv1.ParamRef, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	const both = "name and selector are mutually exclusive"
	if r.Name != "" {
		errs = append(errs, api.Invalid(at.Child("name"), r.Name, content.IsPathSegmentName(r.Name))...)
		if r.Selector != nil {
			errs = append(errs, field.Forbidden(at.Child("name"), both))
		}
	}
	if r.Selector != nil {
		errs = append(errs, validateSelector(r.Selector, at.Child("selector"))...)
		if r.Name != "" {
			errs = append(errs, field.Forbidden(at.Child("selector"), both))
		}
	}
	if r.Name == "" && r.Selector == nil {
		errs = append(errs, field.Required(at, "one of name or selector must be specified"))
	}
	action := at.Child("parameterNotFoundAction")
	if r.ParameterNotFoundAction == nil || *r.ParameterNotFoundAction == "" {
		return append(errs, field.Required(action, ""))
	}
	return append(errs, oneOf(action, *r.ParameterNotFoundAction,
		[]admissionv1.ParameterNotFoundActionType{admissionv1.AllowAction, admissionv1.DenyAction})...)
}
