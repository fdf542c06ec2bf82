package apps

import (
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/labelselector"
)

// scaleOnly returns the /scale subresource of kinds with replicas.
func scaleOnly() []api.Subresource {
	return []api.Subresource{{
		Name: "scale", Group: "autoscaling", Version: "v1", Kind: "Scale", Verbs: []string{"get", "patch", "update"},
		New: func() runtime.Object { return &autoscalingv1.Scale{} },
	}}
}

func scaleOf(want *int32, seen int32, selector *metav1.LabelSelector) (autoscalingv1.ScaleSpec, autoscalingv1.ScaleStatus) {
	text := ""
	if s, err := labelselector.Convert(selector); err == nil {
		text = s.String()
	}
	return autoscalingv1.ScaleSpec{Replicas: ptr.Deref(want, 0)}, autoscalingv1.ScaleStatus{Replicas: seen, Selector: text}
}

// validateSelector checks that a selector is valid and not empty.
func validateSelector(s *metav1.LabelSelector, what string, path *field.Path) (labels.Selector, field.ErrorList) {
	if s == nil {
		return labels.Nothing(), field.ErrorList{field.Required(path, "")}
	}
	errs := metavalidation.ValidateLabelSelector(s, metavalidation.LabelSelectorValidationOptions{}, path)
	if len(s.MatchLabels)+len(s.MatchExpressions) == 0 {
		errs = append(errs, field.Invalid(path, s, "empty selector is invalid for "+what))
	}
	selector, err := labelselector.Convert(s)
	if err != nil {
		return nil, append(errs, field.Invalid(path, s, "invalid label selector"))
	}
	return selector, errs
}

// validateTemplate checks the template of pods that a controller keeps running.
func validateTemplate(t *corev1.PodTemplateSpec, selector labels.Selector, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if selector != nil && !selector.Empty() && !selector.Matches(labels.Set(t.Labels)) {
		errs = append(errs, field.Invalid(path.Child("metadata", "labels"), t.Labels, "`selector` does not match template `labels`"))
	}
	errs = append(errs, podspec.ValidateTemplate(t, path)...)
	return append(errs, validateLongRunning(t, "ReplicaSet", path)...)
}

// validateLongRunning refuses settings that let pods terminate by themselves.
func validateLongRunning(t *corev1.PodTemplateSpec, what string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if p := t.Spec.RestartPolicy; p != corev1.RestartPolicyAlways && p != "" {
		errs = append(errs, field.NotSupported(path.Child("spec", "restartPolicy"), p, []corev1.RestartPolicy{corev1.RestartPolicyAlways}))
	}
	if t.Spec.ActiveDeadlineSeconds != nil {
		errs = append(errs,
			field.Forbidden(path.Child("spec", "activeDeadlineSeconds"), "activeDeadlineSeconds in "+what+" is not Supported"))
	}
	return errs
}

// notNegative returns an error for each negative number.
func notNegative(path *field.Path, numbers ...named) field.ErrorList {
	var errs field.ErrorList
	for _, n := range numbers {
		errs = append(errs, api.NotNegative(path.Child(n.name), n.value)...)
	}
	return errs
}

type named struct {
	name  string
	value int64
}
