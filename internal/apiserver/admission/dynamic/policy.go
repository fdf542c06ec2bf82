package dynamic

import (
	"context"
	"errors"
	"fmt"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	mutations "k8s.io/apiserver/pkg/admission/plugin/policy/mutating/patch"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"
	"k8s.io/apiserver/pkg/cel/environment"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	mutatingPolicies   = "mutatingadmissionpolicies." + admissionv1.GroupName
	mutatingBindings   = "mutatingadmissionpolicybindings." + admissionv1.GroupName
	validatingPolicies = "validatingadmissionpolicies." + admissionv1.GroupName
	validatingBindings = "validatingadmissionpolicybindings." + admissionv1.GroupName
)

// policy is a compiled policy.
type policy struct {
	name       string
	matcher    *matcher
	ignore     bool // failurePolicy: Ignore
	params     *admissionv1.ParamKind
	conditions matchconditions.Matcher
	// broken is the error that prevents the policy's evaluation.
	broken error

	compiler *cel.CompositedCompiler
	// Validating policies only: the validations and audit annotations, and their compiled expressions.
	validations              []admissionv1.Validation
	annotations              []admissionv1.AuditAnnotation
	checks, messages, values cel.ConditionEvaluator
	// Mutating policies only: the patches, and whether reinvocationPolicy is IfNeeded.
	patches  []mutations.Patcher
	reinvoke bool
}

func policyOf(obj api.Object) *policy {
	switch p := obj.(type) {
	case *admissionv1.ValidatingAdmissionPolicy:
		return validatingPolicy(p)
	case *admissionv1.MutatingAdmissionPolicy:
		return mutatingPolicy(p)
	}
	return &policy{broken: fmt.Errorf("a %T is not a policy", obj)}
}

// newPolicy compiles the fields that mutating and validating policies share.
func newPolicy(name string, match *admissionv1.MatchResources, params *admissionv1.ParamKind, failure *admissionv1.FailurePolicyType,
	conditions []admissionv1.MatchCondition, variables []admissionv1.Variable) *policy {
	p := &policy{name: name, params: params, ignore: failure != nil && *failure == admissionv1.Ignore}
	if match == nil {
		match = &admissionv1.MatchResources{}
	}
	p.matcher, p.broken = newMatcher(*match)
	if p.broken != nil {
		return p
	}
	p.compiler, p.broken = expression.OfPolicy()
	if p.broken != nil {
		return p
	}
	for _, v := range variables {
		expression.Define(p.compiler, v, p.variables()) // errors surface in the expressions that use the variable
	}
	if len(conditions) > 0 {
		all := make([]cel.ExpressionAccessor, len(conditions))
		for i := range conditions {
			all[i] = expression.Condition(&conditions[i])
		}
		p.conditions = matchconditions.NewMatcher(p.compile(all, p.variables()), failure, "policy", "validate", name)
	}
	return p
}

func (p *policy) variables() cel.OptionalVariableDeclarations {
	return cel.OptionalVariableDeclarations{HasParams: p.params != nil, HasAuthorizer: true}
}

func (p *policy) compile(all []cel.ExpressionAccessor, d cel.OptionalVariableDeclarations) cel.ConditionEvaluator {
	return p.compiler.CompileCondition(all, d, environment.StoredExpressions)
}

// binding is a compiled policy binding.
type binding struct {
	name, policy string
	matcher      *matcher
	params       *admissionv1.ParamRef
	actions      []admissionv1.ValidationAction
	broken       error
}

func bindingOf(obj api.Object) *binding {
	b := &binding{name: obj.GetName()}
	var match *admissionv1.MatchResources
	switch o := obj.(type) {
	case *admissionv1.ValidatingAdmissionPolicyBinding:
		b.policy = o.Spec.PolicyName
		b.params = o.Spec.ParamRef
		b.actions = o.Spec.ValidationActions
		match = o.Spec.MatchResources
	case *admissionv1.MutatingAdmissionPolicyBinding:
		b.policy = o.Spec.PolicyName
		b.params = o.Spec.ParamRef
		match = o.Spec.MatchResources
	}
	if match == nil {
		match = &admissionv1.MatchResources{}
	}
	b.matcher, b.broken = newMatcher(*match)
	return b
}

// bindings returns the bindings by policy name.
func (p *Plugins) bindings(snap *store.Snapshot, resource string) map[string][]*binding {
	out := map[string][]*binding{}
	for r := range snap.Scan(resource, "", api.Key{}) {
		b := derive(p, snap, r, bindingOf)
		out[b.policy] = append(out[b.policy], b)
	}
	return out
}

// bound reports whether the rules of any bound policy match a request.
func (p *Plugins) bound(r *request, policies, bindings string) bool {
	all := p.bindings(r.Snapshot, bindings)
	if len(all) == 0 {
		return false
	}
	for record := range r.Snapshot.Scan(policies, "", api.Key{}) {
		if len(all[record.Name]) == 0 {
			continue
		}
		pol := derive(p, r.Snapshot, record, policyOf)
		if pol.matcher == nil {
			return true
		}
		if _, ok := pol.matcher.ruled(r); ok {
			return true
		}
	}
	return false
}

// use is one evaluation of a matching policy, with one binding and one parameter object.
type use struct {
	policy  *policy
	binding *binding
	view    view
	params  runtime.Object
}

// problem is an error in configuring or evaluating a policy. failurePolicy applies to it.
type problem struct {
	policy  *policy
	binding *binding
	cause   error
}

// uses returns the evaluations for a request, sorted by policy name and binding name.
func (p *Plugins) uses(ctx context.Context, r *request, policies, bindings string) (out []use, problems []problem) {
	all := p.bindings(r.Snapshot, bindings)
	for record := range r.Snapshot.Scan(policies, "", api.Key{}) {
		if len(all[record.Name]) == 0 {
			continue
		}
		pol := derive(p, r.Snapshot, record, policyOf)
		if pol.matcher == nil {
			problems = append(problems, problem{pol, nil, fmt.Errorf("failed to configure policy: %w", pol.broken)})
			continue
		}
		v, ok, err := pol.matcher.match(r)
		if ok && err == nil {
			err = pol.broken
		}
		if err != nil {
			problems = append(problems, problem{pol, nil, fmt.Errorf("failed to configure policy: %w", err)})
		}
		if err != nil || !ok {
			continue
		}
		for _, b := range all[record.Name] {
			params, err := b.find(ctx, r, pol)
			if err != nil {
				problems = append(problems, problem{pol, b, fmt.Errorf("failed to configure binding: %w", err)})
			}
			for _, param := range params {
				out = append(out, use{pol, b, v, param})
			}
		}
	}
	return out, problems
}

// find returns the binding's parameter objects for a request, or nothing if the binding does not
// match. A policy without parameters gets a single nil.
func (b *binding) find(ctx context.Context, r *request, p *policy) ([]runtime.Object, error) {
	if b.broken != nil {
		return nil, b.broken
	}
	if _, ok, err := b.matcher.match(r); err != nil || !ok {
		return nil, err
	}
	if p.params == nil || b.params == nil {
		return []runtime.Object{nil}, nil
	}
	k, ok := r.Snapshot.Codec().Kinds().ByGVK(schema.FromAPIVersionAndKind(p.params.APIVersion, p.params.Kind))
	if !ok {
		return nil, fmt.Errorf("paramKind kind `%v` not known", p.params)
	}
	namespace := b.params.Namespace
	switch {
	case !k.Namespaced && namespace != "":
		return nil, errors.New("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
	case k.Namespaced && namespace == "":
		namespace = r.attributes.GetNamespace()
		if namespace == "" {
			return nil, errors.New("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")
		}
	}
	found, err := b.read(ctx, r.Snapshot, k, namespace)
	if err != nil {
		return nil, err
	}
	if a := b.params.ParameterNotFoundAction; len(found) == 0 && a != nil && *a == admissionv1.DenyAction {
		return nil, errors.New("no params found for policy binding with `Deny` parameterNotFoundAction")
	}
	return found, nil
}

// read returns the parameters that the binding names or selects.
func (b *binding) read(ctx context.Context, snap *store.Snapshot, k *api.Kind, namespace string) ([]runtime.Object, error) {
	selected, err := selector(b.params.Selector)
	if err != nil {
		return nil, err
	}
	var out []runtime.Object
	add := func(obj api.Object) error {
		param, err := encodable(k.FromStored(ctx, obj))
		if err == nil {
			out = append(out, param)
		}
		return err
	}
	key := k.Stored().Key(namespace, b.params.Name)
	if b.params.Name != "" {
		obj, err := store.Get[api.Object](snap, key)
		if err == nil {
			err = add(obj)
		}
		return out, apierr.IgnoreNotFound(err)
	}
	objects, err := store.List[api.Object](snap, key.Resource, namespace)
	if err != nil {
		return nil, err
	}
	for _, obj := range objects {
		if selects(selected, obj) {
			if err := add(obj); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}
