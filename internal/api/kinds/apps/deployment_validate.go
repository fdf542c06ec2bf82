package apps

import (
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/intstr"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

func validateDeployment(d *appsv1.Deployment) field.ErrorList {
	s := &d.Spec
	path := field.NewPath("spec")
	errs := notNegative(path, named{"replicas", int64(ptr.Deref(s.Replicas, 0))})
	errs = append(errs, validateDeploymentRollback(d)...)
	errs = append(errs, podspec.ValidateSwitch(d, podspec.RolloutOnConfig)...)
	errs = append(errs, autoupdate.Validate(d)...)
	selector, more := validateSelector(s.Selector, "deployment", path.Child("selector"))
	errs = append(errs, more...)
	errs = append(errs, validateTemplate(&s.Template, selector, path.Child("template"))...)
	errs = append(errs, validateStrategy(&s.Strategy, path.Child("strategy"))...)
	errs = append(errs, notNegative(path, named{"minReadySeconds", int64(s.MinReadySeconds)})...)
	if s.RevisionHistoryLimit != nil {
		errs = append(errs, notNegative(path, named{"revisionHistoryLimit", int64(*s.RevisionHistoryLimit)})...)
	}
	if p := s.ProgressDeadlineSeconds; p != nil {
		errs = append(errs, notNegative(path, named{"progressDeadlineSeconds", int64(*p)})...)
		if *p <= s.MinReadySeconds {
			errs = append(errs, field.Invalid(path.Child("progressDeadlineSeconds"), *p, "must be greater than minReadySeconds"))
		}
	}
	return errs
}

func validateStrategy(s *appsv1.DeploymentStrategy, path *field.Path) field.ErrorList {
	switch s.Type {
	case appsv1.RecreateDeploymentStrategyType:
		if s.RollingUpdate != nil {
			return field.ErrorList{field.Forbidden(path.Child("rollingUpdate"), "may not be specified when strategy `type` is 'Recreate'")}
		}
		return nil
	case appsv1.RollingUpdateDeploymentStrategyType:
		if s.RollingUpdate == nil {
			return field.ErrorList{field.Required(path.Child("rollingUpdate"), "this should be defaulted and never be nil")}
		}
		return validateRolling(s.RollingUpdate, path.Child("rollingUpdate"))
	}
	return field.ErrorList{field.NotSupported(path, s, []appsv1.DeploymentStrategyType{
		appsv1.RecreateDeploymentStrategyType, appsv1.RollingUpdateDeploymentStrategyType,
	})}
}

func validateRolling(r *appsv1.RollingUpdateDeployment, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	unavailable := part(r.MaxUnavailable)
	surge := part(r.MaxSurge)
	errs = append(errs, validatePart(unavailable, path.Child("maxUnavailable"))...)
	errs = append(errs, validatePart(surge, path.Child("maxSurge"))...)
	if amount(unavailable) == 0 && amount(surge) == 0 {
		errs = append(errs, field.Invalid(path.Child("maxUnavailable"), unavailable, "may not be 0 when `maxSurge` is 0"))
	}
	return append(errs, notOverAll(unavailable, path.Child("maxUnavailable"))...)
}

// part returns *v, or 0 if v is nil.
func part(v *intstr.IntOrString) intstr.IntOrString {
	return ptr.Deref(v, intstr.IntOrString{})
}

// notOverAll refuses percentages above 100.
func notOverAll(v intstr.IntOrString, path *field.Path) field.ErrorList {
	if v.Type != intstr.String || amount(v) <= 100 {
		return nil
	}
	return field.ErrorList{field.Invalid(path, v, "must not be greater than 100%")}
}

// validatePart checks a number or percentage of pods.
func validatePart(v intstr.IntOrString, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if v.Type == intstr.Int {
		errs = append(errs, api.NotNegative(path, int64(v.IntVal))...)
		return errs
	}
	return append(errs, api.Invalid(path, v, utilvalidation.IsValidPercent(v.StrVal))...)
}

// amount returns the number without its percent sign, or 0 if it is not valid.
func amount(v intstr.IntOrString) int {
	if v.Type == intstr.Int {
		return int(v.IntVal)
	}
	n, err := strconv.Atoi(strings.TrimSuffix(v.StrVal, "%"))
	if err != nil {
		return 0
	}
	return n
}

func validateDeploymentUpdate(d, old *appsv1.Deployment) field.ErrorList {
	return validation.ValidateImmutableField(d.Spec.Selector, old.Spec.Selector, field.NewPath("spec", "selector"))
}

func validateDeploymentStatus(d, old *appsv1.Deployment) field.ErrorList {
	s := &d.Status
	path := field.NewPath("status")
	errs := notNegative(path,
		named{"observedGeneration", s.ObservedGeneration},
		named{"replicas", int64(s.Replicas)},
		named{"updatedReplicas", int64(s.UpdatedReplicas)},
		named{"readyReplicas", int64(s.ReadyReplicas)},
		named{"availableReplicas", int64(s.AvailableReplicas)},
		named{"unavailableReplicas", int64(s.UnavailableReplicas)},
		named{"terminatingReplicas", int64(ptr.Deref(s.TerminatingReplicas, 0))},
		named{"collisionCount", int64(ptr.Deref(s.CollisionCount, 0))},
	)
	const most = "cannot be greater than status.replicas"
	for _, n := range []named{
		{"updatedReplicas", int64(s.UpdatedReplicas)},
		{"readyReplicas", int64(s.ReadyReplicas)},
		{"availableReplicas", int64(s.AvailableReplicas)},
	} {
		if n.value > int64(s.Replicas) {
			errs = append(errs, field.Invalid(path.Child(n.name), n.value, most))
		}
	}
	if s.AvailableReplicas > s.ReadyReplicas {
		errs = append(errs, field.Invalid(path.Child("availableReplicas"), s.AvailableReplicas, "cannot be greater than readyReplicas"))
	}
	return append(errs, validateCollisions(s.CollisionCount, old.Status.CollisionCount, path.Child("collisionCount"))...)
}

// validateCollisions checks that the collision count does not decrease, because
// the names of ReplicaSets depend on it.
func validateCollisions(is, was *int32, path *field.Path) field.ErrorList {
	if was == nil {
		return nil
	}
	if is == nil || *is < *was {
		return field.ErrorList{field.Invalid(path, ptr.Deref(is, 0), "cannot be decremented")}
	}
	return nil
}
