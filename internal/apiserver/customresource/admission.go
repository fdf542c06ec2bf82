package customresource

import (
	"context"
	"fmt"
	"strings"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// reservedGroups ends the resource of every record that no API serves. A definition's objects are stored under the
// definition's name, so they would be mixed with these records.
const reservedGroups = ".wherry"

// Admission returns the plug-in that validates definitions, and that lets custom resources be created
// only while their definition exists.
func Admission() admission.Plugin {
	return admission.Plugin{Name: "CustomResources", Admit: func(r *admission.Request) ([]store.Change, error) {
		if crd, ok := r.Object.(*apiextensionsv1.CustomResourceDefinition); ok {
			return nil, validateDefinition(r, crd)
		}
		if r.Operation != admission.Create || r.Kind.Schema == nil {
			return nil, nil
		}
		return defined(r)
	}}
}

// defined pins the revision of the definition, so that no object is created after the objects of a
// deleted definition were removed.
func defined(r *admission.Request) ([]store.Change, error) {
	key := api.Key{Resource: Resource, Name: r.Kind.KeyResource()}
	crd, ok := r.Snapshot.Get(key)
	if !ok {
		return nil, apierr.New(apierr.ErrNotFound, "the server could not find the requested resource")
	}
	if crd.Index.Deleting {
		return nil, apierr.New(apierr.ErrMethodNotAllowed, "create not allowed while custom resource definition is terminating")
	}
	return []store.Change{{Op: store.Check, If: store.Cond{Revision: crd.Revision}, Key: key}}, nil
}

// validateDefinition applies Kubernetes' rules. Most of its time goes into estimating the cost of CEL
// rules.
func validateDefinition(r *admission.Request, crd *apiextensionsv1.CustomResourceDefinition) error {
	is, err := internal(crd)
	if err != nil {
		return err
	}
	ctx := context.Background() // validation never blocks
	var was *apiextensions.CustomResourceDefinition
	if r.Old != nil {
		if was, err = internal(r.Old.(*apiextensionsv1.CustomResourceDefinition)); err != nil {
			return err
		}
		is.ResourceVersion = was.ResourceVersion // the server has already compared them
	}
	expression.LimitQuantities()
	var errs field.ErrorList
	switch n := rulesOf(is); {
	case strings.HasSuffix(is.Spec.Group, reservedGroups):
		errs = field.ErrorList{field.Invalid(field.NewPath("spec", "group"), is.Spec.Group,
			"groups that end in "+reservedGroups+" are reserved for the cluster's own records: use a domain of your own")}
	case n > maxRules && n > rulesOf(was):
		at := field.NewPath("spec", "versions").Key("*").Child("schema", "openAPIV3Schema", "x-kubernetes-validations")
		errs = field.ErrorList{field.TooMany(at, n, maxRules)}
	case was == nil:
		errs = validation.ValidateCustomResourceDefinition(ctx, is)
	case r.Subresource == "status":
		errs = validation.ValidateUpdateCustomResourceDefinitionStatus(ctx, is, was)
	default:
		errs = validation.ValidateCustomResourceDefinitionUpdate(ctx, is, was)
	}
	if len(errs) > 0 {
		return apierr.Invalid(r.Kind.GVK().GroupKind().String(), crd.Name, errs)
	}
	return nil
}

// rulesOf returns the number of CEL rules in all versions of a definition; 0 for nil.
func rulesOf(crd *apiextensions.CustomResourceDefinition) (n int) {
	if crd == nil {
		return 0
	}
	if v := crd.Spec.Validation; v != nil { // all versions share this schema
		n = countRules(v.OpenAPIV3Schema)
	}
	for _, v := range crd.Spec.Versions {
		if v.Schema != nil {
			n += countRules(v.Schema.OpenAPIV3Schema)
		}
	}
	return n
}

// internal returns a definition as the internal type that Kubernetes' validation takes.
func internal(crd *apiextensionsv1.CustomResourceDefinition) (*apiextensions.CustomResourceDefinition, error) {
	out := &apiextensions.CustomResourceDefinition{}
	if err := apiextensionsv1.Convert_v1_CustomResourceDefinition_To_apiextensions_CustomResourceDefinition(crd.DeepCopy(),
		out, nil); err != nil {
		return nil, fmt.Errorf("convert the definition: %w", err)
	}
	return out, nil
}
