package apiserver_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// nestedFieldSet has brackets and quotes in its keys, which do not count as levels.
func nestedFieldSet(levels int) string {
	return strings.Repeat(`{"f:\"}":`, levels-1) + "{}" + strings.Repeat("}", levels-1)
}

func nestedMeta(levels int) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: "n1", ManagedFields: []metav1.ManagedFieldsEntry{{
		Manager: "m", Operation: "Update", APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(nestedFieldSet(levels)),
	}}}
}

func TestNestingIsLimited(t *testing.T) {
	for _, levels := range []int{150, 300} {
		var content any
		var schema *apiextensionsv1.JSONSchemaProps
		for range levels / 2 {
			content = map[string]any{"a": []any{content}}
			schema = &apiextensionsv1.JSONSchemaProps{AllOf: []apiextensionsv1.JSONSchemaProps{{Not: schema}}}
		}
		definition := &apiextensionsv1.CustomResourceDefinition{}
		definition.Spec.Versions = []apiextensionsv1.CustomResourceDefinitionVersion{
			{Schema: &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: schema}},
		}
		for _, obj := range []api.Object{
			&corev1.Pod{ObjectMeta: nestedMeta(levels)},
			&corev1.PodTemplate{Template: corev1.PodTemplateSpec{ObjectMeta: nestedMeta(levels)}},
			&appsv1.ControllerRevision{Data: runtime.RawExtension{Raw: []byte(nestedFieldSet(levels))}},
			&api.Dynamic{Content: map[string]any{"spec": content}},
			definition,
		} {
			err := patch.CheckValues(&api.Kind{Version: "v1", Kind: "Any"}, obj)
			if want := levels == 300; (err != nil) != want {
				t.Errorf("%T with %d levels: %v, want a refusal: %v", obj, levels, err, want)
			}
		}
	}

	_, err := local(t).api.As(node("n1")).RegisterNode(t.Context(), &corev1.Node{ObjectMeta: nestedMeta(300)})
	wants(t, err, apierr.ErrInvalid, `Node "n1" is invalid: metadata.managedFields[0].fieldsV1`)
}

func TestNestingOfComputedKindsIsLimited(t *testing.T) {
	const resource = "selfsubjectreviews.authentication.k8s.io"
	c := local(t)
	obj := c.read(resource, `{}`)
	obj.SetManagedFields(nestedMeta(300).ManagedFields)
	_, err := c.api.Create(t.Context(), admin, c.at(resource, "", "", ""), obj, api.WriteOptions{})
	wants(t, err, apierr.ErrInvalid, "")
}
