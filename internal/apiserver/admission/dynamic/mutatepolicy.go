package dynamic

import (
	"context"
	"encoding/json"
	"fmt"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apiserver/pkg/admission"
	mutations "k8s.io/apiserver/pkg/admission/plugin/policy/mutating/patch"
	celconfig "k8s.io/apiserver/pkg/apis/cel"
	"k8s.io/apiserver/pkg/cel/environment"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func mutatingPolicy(obj *admissionv1.MutatingAdmissionPolicy) *policy {
	s := &obj.Spec
	p := newPolicy(obj.Name, s.MatchConstraints, s.ParamKind, s.FailurePolicy, s.MatchConditions, s.Variables)
	if p.broken != nil {
		return p
	}
	p.reinvoke = s.ReinvocationPolicy == admissionv1.IfNeededReinvocationPolicy
	d := p.variables()
	d.HasPatchTypes = true
	for _, m := range s.Mutations {
		switch {
		case m.JSONPatch != nil:
			e := p.compiler.CompileMutatingEvaluator(expression.JSONPatch(m.JSONPatch.Expression), d, environment.StoredExpressions)
			p.patches = append(p.patches, mutations.NewJSONPatcher(e))
		case m.ApplyConfiguration != nil:
			e := p.compiler.CompileMutatingEvaluator(expression.Apply(m.ApplyConfiguration.Expression), d, environment.StoredExpressions)
			p.patches = append(p.patches, mutations.NewApplyConfigurationPatcher(e))
		}
	}
	return p
}

// mutatePolicies applies the mutating policies.
func (p *Plugins) mutatePolicies(ctx context.Context, r *request, s *rounds) (changed bool, err error) {
	if r.subject() == nil {
		return false, nil
	}
	uses, problems := p.uses(ctx, r, mutatingPolicies, mutatingBindings)
	for _, u := range uses {
		id := u.policy.name + "/" + u.binding.name + "/" + nameOf(u.params)
		if s.skips(id) {
			continue
		}
		did, err := p.mutateBy(ctx, r, u)
		if err != nil {
			problems = append(problems, problem{u.policy, u.binding, err})
		}
		if did {
			s.changed()
			changed = true
		}
		if u.policy.reinvoke {
			s.seen[id] = true
		}
	}
	for _, f := range problems {
		if !f.policy.ignore {
			return changed, r.denied(f)
		}
	}
	return changed, nil
}

func nameOf(params runtime.Object) string {
	if obj, ok := params.(interface {
		GetNamespace() string
		GetName() string
	}); ok {
		return obj.GetNamespace() + "/" + obj.GetName()
	}
	return ""
}

// denied returns the error for a mutating policy that failed.
func (r *request) denied(f problem) error {
	text := fmt.Sprintf("policy %q denied request: %v", f.policy.name, f.cause)
	if f.binding != nil {
		text = fmt.Sprintf("policy '%s' with binding '%s' denied request: %v", f.policy.name, f.binding.name, f.cause)
	}
	st := apierr.StatusOf(apierr.Forbidden(r.Requested.KeyResource(), r.attributes.GetName(), f.cause))
	st.Message = text
	return apierr.FromStatus(st)
}

// mutateBy applies a policy's patches atomically: if a patch fails, the object is unchanged.
func (p *Plugins) mutateBy(ctx context.Context, r *request, u use) (changed bool, err error) {
	e, ok, err := p.evaluate(ctx, r, u)
	if err != nil || !ok {
		return false, err
	}
	return r.change(ctx, u.view, func(current, next runtime.Object) error {
		obj, err := asMap(current)
		if err != nil {
			return err
		}
		ask := mutations.Request{
			MatchedResource: u.view.resource, VersionedAttributes: e.object, OptionalVariables: e.bindings, Namespace: e.namespace,
			ObjectInterfaces: admission.NewObjectInterfacesFromScheme(runtime.NewScheme()),
		}
		if u.view.as == nil {
			ask.TypeConverter = managedfields.NewDeducedTypeConverter() // request bodies have no keyed lists
		} else if ask.TypeConverter, err = p.fields.Types(u.view.as); err != nil {
			return err
		}
		for _, mutation := range u.policy.patches {
			e.object.UpdateObject(obj)
			after, err := mutation.Patch(ctx, ask, celconfig.RuntimeCELCostBudget)
			if err != nil {
				return err
			}
			if obj, err = asMap(after); err != nil {
				return err
			}
		}
		b, err := json.Marshal(obj)
		if err != nil {
			return err
		}
		_, err = api.UnmarshalStrict(b, next)
		return err
	})
}

// asMap returns an object as decoded JSON.
func asMap(obj runtime.Object) (*unstructured.Unstructured, error) {
	if u, ok := obj.(*unstructured.Unstructured); ok {
		return u, nil
	}
	if d, ok := obj.(*api.Dynamic); ok {
		all, err := d.Map()
		return &unstructured.Unstructured{Object: all}, err
	}
	all, err := runtime.DefaultUnstructuredConverter.ToUnstructured(obj)
	return &unstructured.Unstructured{Object: all}, err
}
