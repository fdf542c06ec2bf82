package grpcapi

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/labelselector"
)

// The values of the enums, as Kubernetes spells them.
var (
	matches = map[wherryv1.ResourceVersionMatch]metav1.ResourceVersionMatch{
		wherryv1.ResourceVersionMatch_RESOURCE_VERSION_MATCH_UNSPECIFIED:    "",
		wherryv1.ResourceVersionMatch_RESOURCE_VERSION_MATCH_EXACT:          metav1.ResourceVersionMatchExact,
		wherryv1.ResourceVersionMatch_RESOURCE_VERSION_MATCH_NOT_OLDER_THAN: metav1.ResourceVersionMatchNotOlderThan,
	}
	validations = map[wherryv1.FieldValidation]string{
		wherryv1.FieldValidation_FIELD_VALIDATION_UNSPECIFIED: "",
		wherryv1.FieldValidation_FIELD_VALIDATION_IGNORE:      api.ValidateIgnore,
		wherryv1.FieldValidation_FIELD_VALIDATION_WARN:        api.ValidateWarn,
		wherryv1.FieldValidation_FIELD_VALIDATION_STRICT:      api.ValidateStrict,
	}
	policies = map[wherryv1.PropagationPolicy]metav1.DeletionPropagation{
		wherryv1.PropagationPolicy_PROPAGATION_POLICY_UNSPECIFIED: "",
		wherryv1.PropagationPolicy_PROPAGATION_POLICY_BACKGROUND:  metav1.DeletePropagationBackground,
		wherryv1.PropagationPolicy_PROPAGATION_POLICY_FOREGROUND:  metav1.DeletePropagationForeground,
		wherryv1.PropagationPolicy_PROPAGATION_POLICY_ORPHAN:      metav1.DeletePropagationOrphan,
	}
	patchTypes = map[wherryv1.PatchType]types.PatchType{
		wherryv1.PatchType_PATCH_TYPE_JSON:      types.JSONPatchType,
		wherryv1.PatchType_PATCH_TYPE_MERGE:     types.MergePatchType,
		wherryv1.PatchType_PATCH_TYPE_STRATEGIC: types.StrategicMergePatchType,
		wherryv1.PatchType_PATCH_TYPE_APPLY:     types.ApplyPatchType,
	}
)

// spelled returns Kubernetes' word for the value of an enum. For an unknown value it returns the number, which the
// validation of the options then refuses.
func spelled[E ~int32, S ~string](words map[E]S, value E) S {
	if word, ok := words[value]; ok {
		return word
	}
	return S(fmt.Sprint(int32(value)))
}

func target(t *wherryv1.Target) api.Target {
	return api.Target{Group: t.GetGroup(), Version: t.GetVersion(), Resource: t.GetResource(), Namespace: t.GetNamespace(),
		Name: t.GetName(), Subresource: t.GetSubresource()}
}

func selectionOf(sel *wherryv1.Selection) (out api.Selection, err error) {
	if sel.GetLabels() != "" {
		if out.Labels, err = labelselector.ParseQuery(sel.GetLabels()); err != nil {
			return out, apierr.BadField("selection.labels", "%w", err)
		}
	}
	if sel.GetFields() != "" {
		if out.Fields, err = fields.ParseSelector(sel.GetFields()); err != nil {
			return out, apierr.BadField("selection.fields", "%w", err)
		}
	}
	return out, nil
}

// pageRequest is a request of List or DeleteCollection.
type pageRequest interface {
	GetSelection() *wherryv1.Selection
	GetPageSize() int32
	GetPageToken() string
	GetResourceVersion() string
	GetResourceVersionMatch() wherryv1.ResourceVersionMatch
}

func listOptions(r pageRequest) (api.ListOptions, error) {
	if r.GetPageSize() < 0 {
		return api.ListOptions{}, apierr.BadField("page_size", "must not be negative")
	}
	sel, err := selectionOf(r.GetSelection())
	return api.ListOptions{
		Selection:            sel,
		Limit:                int64(r.GetPageSize()),
		Continue:             r.GetPageToken(),
		ResourceVersion:      r.GetResourceVersion(),
		ResourceVersionMatch: spelled(matches, r.GetResourceVersionMatch()),
	}, err
}

func writeOptions(o *wherryv1.WriteOptions, validateOnly bool) api.WriteOptions {
	return api.WriteOptions{
		DryRun:          validateOnly,
		FieldManager:    o.GetFieldManager(),
		FieldValidation: spelled(validations, o.GetFieldValidation()),
		Force:           o.GetForce(),
	}
}

func deleteOptions(o *wherryv1.DeleteOptions, validateOnly bool) metav1.DeleteOptions {
	var out metav1.DeleteOptions
	if period := o.GetGracePeriod(); period != nil {
		out.GracePeriodSeconds = new(roundedUp(period.GetSeconds(), period.GetNanos()))
	}
	if p := spelled(policies, o.GetPropagationPolicy()); p != "" {
		out.PropagationPolicy = &p
	}
	if o.GetUid() != "" || o.GetResourceVersion() != "" {
		out.Preconditions = &metav1.Preconditions{}
		if uid := types.UID(o.GetUid()); uid != "" {
			out.Preconditions.UID = &uid
		}
		if rv := o.GetResourceVersion(); rv != "" {
			out.Preconditions.ResourceVersion = &rv
		}
	}
	if validateOnly {
		out.DryRun = []string{metav1.DryRunAll}
	}
	return out
}

// roundedUp returns seconds. It does not round down, because a grace period of 0 would delete a pod without waiting for its node.
func roundedUp(seconds int64, nanos int32) int64 {
	if nanos > 0 {
		return seconds + 1
	}
	return seconds
}
