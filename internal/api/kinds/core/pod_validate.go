package core

import (
	"fmt"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

func validatePod(p *corev1.Pod) field.ErrorList {
	errs := podspec.Validate(&p.Spec, podspec.InPod, field.NewPath("spec"))
	errs = append(errs, podspec.ValidateStartAfter(&p.ObjectMeta, field.NewPath("metadata"))...)
	return append(errs, podspec.ValidateAnnotations(p.Annotations, &p.Spec, field.NewPath("metadata", "annotations"))...)
}

// validateNewPod has the rules that apply only on create.
func validateNewPod(p *corev1.Pod) field.ErrorList {
	errs := podspec.ValidateWithMetadata(&p.ObjectMeta, &p.Spec, podspec.InPod, field.NewPath("spec"))
	if p.Spec.NodeName != "" && len(p.Spec.SchedulingGates) > 0 {
		errs = append(errs, field.Forbidden(field.NewPath("spec", "nodeName"), "cannot be set until all schedulingGates have been cleared"))
	}
	if len(p.Spec.EphemeralContainers) > 0 {
		errs = append(errs, field.Forbidden(field.NewPath("spec", "ephemeralContainers"), "cannot be set on create"))
	}
	return errs
}

const mayChange = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`," +
	"`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations)," +
	"`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"

// validatePodUpdate allows images to change, deadlines to be shortened,
// tolerations to be added and scheduling gates to be removed. The rest of a
// pod's spec is immutable.
func validatePodUpdate(p, old *corev1.Pod) field.ErrorList {
	path := field.NewPath("spec")
	if errs := validateContainerNumber(p, old, path); len(errs) > 0 {
		return errs
	}
	errs := validateDeadline(p.Spec.ActiveDeadlineSeconds, old.Spec.ActiveDeadlineSeconds, path.Child("activeDeadlineSeconds"))
	if len(errs) > 0 && p.Spec.ActiveDeadlineSeconds != nil {
		return errs
	}
	errs = append(errs, validateAddedTolerations(p.Spec.Tolerations, old.Spec.Tolerations, path.Child("tolerations"))...)
	errs = append(errs, validateOpenedGates(p.Spec.SchedulingGates, old.Spec.SchedulingGates, path.Child("schedulingGates"))...)
	errs = append(errs, podspec.ValidateAnnotationsUpdate(p.Annotations, old.Annotations)...)
	munged := mungePodSpec(&p.Spec, &old.Spec)
	if !equality.Semantic.DeepEqual(*munged, old.Spec) {
		errs = append(errs, field.Forbidden(path, fmt.Sprintf("%s\n%v", mayChange, difference(*munged, old.Spec))))
	}
	return errs
}

func validateContainerNumber(p, old *corev1.Pod, path *field.Path) field.ErrorList {
	if len(p.Spec.Containers) != len(old.Spec.Containers) {
		return field.ErrorList{field.Forbidden(path.Child("containers"), "pod updates may not add or remove containers")}
	}
	if len(p.Spec.InitContainers) != len(old.Spec.InitContainers) {
		return field.ErrorList{field.Forbidden(path.Child("initContainers"), "pod updates may not add or remove containers")}
	}
	return nil
}

func validateDeadline(is, was *int64, path *field.Path) field.ErrorList {
	switch {
	case is == nil && was != nil:
		return field.ErrorList{field.Invalid(path, is, "must not update from a positive integer to nil value")}
	case is == nil:
		return nil
	case *is < 0 || *is > math.MaxInt32:
		return field.ErrorList{field.Invalid(path, *is, utilvalidation.InclusiveRangeError(0, math.MaxInt32))}
	case was != nil && *was < *is:
		return field.ErrorList{field.Invalid(path, *is, "must be less than or equal to previous value")}
	}
	return nil
}

func validateAddedTolerations(is, was []corev1.Toleration, path *field.Path) field.ErrorList {
	for _, t := range was {
		found := false
		for _, n := range is {
			t.TolerationSeconds = n.TolerationSeconds
			found = equality.Semantic.DeepEqual(t, n)
			if found {
				break
			}
		}
		if !found {
			return field.ErrorList{field.Forbidden(path, "existing toleration can not be modified except its tolerationSeconds")}
		}
	}
	return nil
}

func validateOpenedGates(is, was []corev1.PodSchedulingGate, path *field.Path) field.ErrorList {
	had := map[string]bool{}
	for _, g := range was {
		had[g.Name] = true
	}
	var errs field.ErrorList
	for i, g := range is {
		if !had[g.Name] {
			errs = append(errs, field.Forbidden(path.Index(i).Child("name"),
				fmt.Sprintf("only deletion is allowed, but found new scheduling gate '%s'", g.Name)))
		}
	}
	return errs
}

// mungePodSpec returns the new spec with the old values of all mutable fields.
func mungePodSpec(s, old *corev1.PodSpec) *corev1.PodSpec {
	m := s.DeepCopy()
	for i := range m.Containers {
		m.Containers[i].Image = old.Containers[i].Image
	}
	for i := range m.InitContainers {
		m.InitContainers[i].Image = old.InitContainers[i].Image
	}
	m.ActiveDeadlineSeconds = old.ActiveDeadlineSeconds
	m.Tolerations = old.Tolerations
	m.SchedulingGates = old.SchedulingGates
	// A negative grace period may be corrected to 1.
	if o := old.TerminationGracePeriodSeconds; ptr.Deref(o, 0) < 0 && ptr.Deref(m.TerminationGracePeriodSeconds, 0) == 1 {
		m.TerminationGracePeriodSeconds = o
	}
	if len(old.SchedulingGates) > 0 && tightened(m, old) {
		m.NodeSelector = old.NodeSelector
		m.Affinity = old.Affinity
	}
	return m
}

// tightened reports whether the node constraints of a gated pod were only made
// stricter: node selectors were only added, and node affinity either is new or
// has additional requirements in each of its terms.
func tightened(s, old *corev1.PodSpec) bool {
	for key, value := range old.NodeSelector {
		if got, ok := s.NodeSelector[key]; !ok || got != value {
			return false
		}
	}
	is := ptr.Deref(s.Affinity, corev1.Affinity{})
	was := ptr.Deref(old.Affinity, corev1.Affinity{})
	if equality.Semantic.DeepEqual(is.NodeAffinity, was.NodeAffinity) {
		return equality.Semantic.DeepEqual(s.Affinity, old.Affinity)
	}
	if !equality.Semantic.DeepEqual(is.PodAffinity, was.PodAffinity) ||
		!equality.Semantic.DeepEqual(is.PodAntiAffinity, was.PodAntiAffinity) {
		return false
	}
	then := requiredTerms(was.NodeAffinity)
	return len(then) == 0 || slices.EqualFunc(requiredTerms(is.NodeAffinity), then, func(is, was corev1.NodeSelectorTerm) bool {
		return emptyTerm(is) == emptyTerm(was) && // an empty term matches no node
			hasAll(is.MatchExpressions, was.MatchExpressions) && hasAll(is.MatchFields, was.MatchFields)
	})
}

func requiredTerms(a *corev1.NodeAffinity) []corev1.NodeSelectorTerm {
	if a == nil || a.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return nil
	}
	return a.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
}

func emptyTerm(t corev1.NodeSelectorTerm) bool {
	return len(t.MatchExpressions)+len(t.MatchFields) == 0
}

// hasAll reports whether list starts with all elements of first.
func hasAll(list, first []corev1.NodeSelectorRequirement) bool {
	return len(list) >= len(first) && equality.Semantic.DeepEqual(list[:len(first)], first)
}
