package podspec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// ValidateTolerations checks tolerations at path.
func ValidateTolerations(all []corev1.Toleration, path *field.Path) field.ErrorList {
	errs := &errorList{}
	for i := range all {
		t := &all[i]
		at := path.Index(i)
		if t.Key != "" {
			errs.add(metavalidation.ValidateLabelName(t.Key, at.Child("key"))...)
		} else if t.Operator != corev1.TolerationOpExists {
			errs.invalid(at.Child("operator"), t.Operator,
				"operator must be Exists when `key` is empty, which means \"match all values and all keys\"")
		}
		if t.TolerationSeconds != nil && t.Effect != corev1.TaintEffectNoExecute {
			errs.invalid(at.Child("effect"), t.Effect, "effect must be 'NoExecute' when `tolerationSeconds` is set")
		}
		checkTolerationOperator(errs, t, at.Child("operator"))
		if t.Effect != "" {
			errs.add(ValidateTaintEffect(t.Effect, at.Child("effect"))...)
		}
	}
	return errs.list
}

func checkTolerationOperator(errs *errorList, t *corev1.Toleration, path *field.Path) {
	switch t.Operator {
	case corev1.TolerationOpEqual, "":
		if msgs := validation.IsValidLabelValue(t.Value); len(msgs) > 0 {
			errs.invalid(path, t.Value, "%s", strings.Join(msgs, ";"))
		}
	case corev1.TolerationOpExists:
		if t.Value != "" {
			errs.invalid(path, *t, "value must be empty when `operator` is 'Exists'")
		}
	default:
		errs.add(field.NotSupported(path, t.Operator,
			[]corev1.TolerationOperator{corev1.TolerationOpEqual, corev1.TolerationOpExists}))
	}
}

// ValidateTaintEffect checks the effect of a taint or toleration.
func ValidateTaintEffect(e corev1.TaintEffect, path *field.Path) field.ErrorList {
	switch e {
	case corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute:
		return nil
	case "":
		return field.ErrorList{field.Required(path, "")}
	}
	return field.ErrorList{field.NotSupported(path, e, []corev1.TaintEffect{
		corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute,
	})}
}
