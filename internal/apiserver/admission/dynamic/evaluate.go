package dynamic

import (
	"context"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
)

// evaluation holds the inputs of a policy's expressions.
type evaluation struct {
	object    *admission.VersionedAttributes
	request   *admissionv1.AdmissionRequest
	namespace *corev1.Namespace
	bindings  cel.OptionalVariableBindings
}

// evaluate returns the inputs of a policy's expressions. ok is false if the policy's matchConditions
// exclude the request.
func (p *Plugins) evaluate(ctx context.Context, r *request, u use) (e *evaluation, ok bool, err error) {
	e = &evaluation{bindings: cel.OptionalVariableBindings{VersionedParams: u.params, Authorizer: permissions{p.authz}}}
	if e.object, err = r.versioned(ctx, u.view); err != nil {
		return nil, false, err
	}
	if c := u.policy.conditions; c != nil {
		if result := c.Match(ctx, e.object, u.params, e.bindings.Authorizer); result.Error != nil || !result.Matches {
			return nil, false, result.Error
		}
	}
	ns, err := r.namespace()
	if err != nil {
		return nil, false, err
	}
	e.namespace = cel.CreateNamespaceObject(ns)
	e.request = cel.CreateAdmissionRequest(r.attributes, metav1.GroupVersionResource(u.view.resource), metav1.GroupVersionKind(u.view.kind))
	return e, true, nil
}
