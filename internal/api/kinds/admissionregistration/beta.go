package admissionregistration

import (
	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/api/admissionregistration/v1beta1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
)

// MutatingAdmissionPolicyBeta returns the definition of the kind in version v1beta1, which Kubernetes 1.34
// serves.
func MutatingAdmissionPolicyBeta() *api.Kind {
	return beta(MutatingAdmissionPolicy(), api.Converts(schema.GroupKind{Group: admissionv1.GroupName, Kind: "MutatingAdmissionPolicy"},
		func(p *v1beta1.MutatingAdmissionPolicy) *admissionv1.MutatingAdmissionPolicy {
			return recoded(p, &admissionv1.MutatingAdmissionPolicy{})
		},
		func(p *admissionv1.MutatingAdmissionPolicy) *v1beta1.MutatingAdmissionPolicy {
			return recoded(p, &v1beta1.MutatingAdmissionPolicy{})
		}), func() api.Object { return &v1beta1.MutatingAdmissionPolicy{} })
}

// MutatingAdmissionPolicyBindingBeta returns the definition of the kind in version v1beta1.
func MutatingAdmissionPolicyBindingBeta() *api.Kind {
	return beta(MutatingAdmissionPolicyBinding(),
		api.Converts(schema.GroupKind{Group: admissionv1.GroupName, Kind: "MutatingAdmissionPolicyBinding"},
			func(b *v1beta1.MutatingAdmissionPolicyBinding) *admissionv1.MutatingAdmissionPolicyBinding {
				return recoded(b, &admissionv1.MutatingAdmissionPolicyBinding{})
			},
			func(b *admissionv1.MutatingAdmissionPolicyBinding) *v1beta1.MutatingAdmissionPolicyBinding {
				return recoded(b, &v1beta1.MutatingAdmissionPolicyBinding{})
			}), func() api.Object { return &v1beta1.MutatingAdmissionPolicyBinding{} })
}

// beta returns a kind in version v1beta1.
func beta(k *api.Kind, as *api.Conversion, empty func() api.Object) *api.Kind {
	return &api.Kind{Group: k.Group, Version: "v1beta1", Kind: k.Kind, Resource: k.Resource, Singular: k.Singular,
		Verbs: k.Verbs, As: as, New: empty}
}

// recoded copies an object into another version, whose protobuf message has the same fields.
func recoded[T api.Object](from api.Object, into T) T {
	b, err := from.Marshal()
	if err == nil {
		err = into.Unmarshal(b)
	}
	if err != nil { // impossible for objects in memory
		panic(err)
	}
	return into
}
