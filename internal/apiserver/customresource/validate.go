package customresource

import (
	"context"
	"fmt"
	"math"
	"strings"

	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/model"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/listtype"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/validation/field"
	celconfig "k8s.io/apiserver/pkg/apis/cel"
	"k8s.io/apiserver/pkg/cel/common"
	"k8s.io/apiserver/pkg/warning"

	"github.com/wherry-project/wherry/internal/api"
)

// create implements api.Kind.ValidateCreate, update ValidateUpdate, and updateStatus ValidateStatus.

func (v *version) create(obj api.Object) field.ErrorList { return v.validate(obj, nil, false) }

func (v *version) update(obj, old api.Object) field.ErrorList { return v.validate(obj, old, false) }

func (v *version) updateStatus(obj, old api.Object) field.ErrorList {
	return v.validate(obj, old, true)
}

// validate runs Kubernetes' checks in Kubernetes' order. On an update, it accepts invalid values
// that are unchanged (ratcheting).
func (v *version) validate(obj, old api.Object, status bool) field.ErrorList {
	s, err := v.schema()
	if err != nil {
		return field.ErrorList{field.InternalError(nil, err)}
	}
	if !s.defaultsFit(obj.(*api.Dynamic).Content) {
		return field.ErrorList{field.Forbidden(nil, fmt.Sprintf("the schema's defaults would add more than %d bytes", maxDefaults))}
	}
	c, err := v.checks(s)
	if err != nil {
		return field.ErrorList{field.InternalError(nil, err)}
	}
	is, err := obj.(*api.Dynamic).Map()
	if err != nil {
		return field.ErrorList{field.InternalError(nil, err)}
	}
	if old == nil {
		errs := validation.ValidateCustomResource(nil, is, c.object)
		errs = append(errs, v.validateScale(is, false)...)
		errs = append(errs, objectmeta.Validate(context.Background(), nil, is, s.structural, false)...)
		errs = append(errs, listtype.ValidateListSetsAndMaps(nil, s.structural, is)...)
		return append(errs, c.follow(s, is, nil, errs)...)
	}
	was, err := old.(*api.Dynamic).Map()
	if err != nil {
		return field.ErrorList{field.InternalError(nil, err)}
	}
	both := common.NewCorrelatedObject(is, was, &model.Structural{Structural: s.structural})
	var errs field.ErrorList
	if !status {
		errs = validation.ValidateCustomResourceUpdate(nil, is, was, c.object, validation.WithRatcheting(both))
	} else if value, ok := is["status"]; ok && c.status != nil {
		errs = validation.ValidateCustomResourceUpdate(field.NewPath("status"), value, was["status"], c.status,
			validation.WithRatcheting(both.Key("status")))
	}
	errs = append(errs, v.validateScale(is, status)...)
	if !status {
		errs = append(errs, objectmeta.Validate(context.Background(), nil, is, s.structural, false)...)
	}
	if lists := listtype.ValidateListSetsAndMaps(nil, s.structural, is); len(lists) > 0 &&
		len(listtype.ValidateListSetsAndMaps(nil, s.structural, was)) == 0 {
		errs = append(errs, lists...)
	}
	return append(errs, c.follow(s, is, was, errs, cel.WithRatcheting(both))...)
}

// follow evaluates the CEL rules, unless the object has schema errors that block rule evaluation. The
// CEL cost limit bounds the time.
func (c *checks) follow(s *schema, is, was map[string]any, found field.ErrorList, o ...cel.Option) field.ErrorList {
	if c.rules == nil {
		return nil
	}
	for _, e := range found {
		switch e.Type {
		case field.ErrorTypeNotSupported, field.ErrorTypeRequired, field.ErrorTypeTooLong, field.ErrorTypeTooMany,
			field.ErrorTypeTypeInvalid:
			return field.ErrorList{field.Invalid(nil, nil, "some validation rules were not checked because the object was invalid; "+
				"correct the existing errors to complete validation")}
		}
	}
	var old any
	if was != nil {
		old = was
	}
	var tolerated warnings
	ctx := warning.WithWarningRecorder(context.Background(), &tolerated)
	errs, _ := c.rules.Validate(ctx, nil, s.structural, is, old, celconfig.RuntimeCELCostBudget, o...)
	return append(errs, tolerated...)
}

// warnings collects the failed rules whose values an update has not changed.
type warnings field.ErrorList

// AddWarning implements warning.Recorder.
func (w *warnings) AddWarning(_, text string) {
	if len(*w) < maxWarnings {
		*w = append(*w, &field.Error{Type: api.ErrorTypeWarning, Detail: text})
	}
}

// validateScale checks the fields that /scale shows.
func (v *version) validateScale(content map[string]any, status bool) field.ErrorList {
	if v.scale == nil {
		return nil
	}
	var errs field.ErrorList
	paths := []string{v.scale.StatusReplicasPath}
	if !status {
		paths = []string{v.scale.SpecReplicasPath, v.scale.StatusReplicasPath}
	}
	for _, path := range paths {
		n, _, err := unstructured.NestedInt64(content, parts(path)...)
		switch {
		case err != nil:
			errs = append(errs, field.Invalid(field.NewPath(path), n, err.Error()))
		case n < 0:
			errs = append(errs, field.Invalid(field.NewPath(path), n, "should be a non-negative integer"))
		case n > math.MaxInt32:
			errs = append(errs, field.Invalid(field.NewPath(path), n, "should be less than or equal to 2147483647"))
		}
	}
	if p := v.scale.LabelSelectorPath; p != nil {
		if text, _, err := unstructured.NestedString(content, parts(*p)...); err != nil {
			errs = append(errs, field.Invalid(field.NewPath(*p), text, err.Error()))
		}
	}
	return errs
}

// parts returns the field names of a simple JSON path such as .spec.replicas.
func parts(path string) []string { return strings.Split(strings.TrimPrefix(path, "."), ".") }
