package core

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

func validateNode(n *corev1.Node) field.ErrorList {
	errs := validateTaints(n.Spec.Taints, field.NewPath("spec", "taints"))
	errs = append(errs, validatePodCIDRs(n.Spec.PodCIDRs, field.NewPath("spec", "podCIDRs"))...)
	if swap := n.Status.NodeInfo.Swap; swap != nil && ptr.Deref(swap.Capacity, 1) <= 0 {
		at := field.NewPath("status", "nodeInfo", "swap", "capacity")
		errs = append(errs, field.Invalid(at, *swap.Capacity, "must be greater than zero"))
	}
	return slices.Concat(errs, validateNodeAnnotations(n.Annotations), validateNodeResources(&n.Status))
}

// validateNodeAnnotations checks the annotations that held taints before the spec had them. Other programs may still decode them.
func validateNodeAnnotations(all map[string]string) (errs field.ErrorList) {
	decode := func(key string, into any) *field.Path {
		at := field.NewPath("metadata", "annotations", key)
		if text := all[key]; text != "" {
			if err := json.Unmarshal([]byte(text), into); err != nil {
				errs = append(errs, field.Invalid(at, text, err.Error()))
			}
		}
		return at
	}
	var taints []corev1.Taint
	at := decode(corev1.TaintsAnnotationKey, &taints)
	errs = append(errs, validateTaints(taints, at)...)
	var avoid corev1.AvoidPods
	at = decode(corev1.PreferAvoidPodsAnnotationKey, &avoid)
	for i, entry := range avoid.PreferAvoidPods {
		if owner := entry.PodSignature.PodController; owner == nil || !ptr.Deref(owner.Controller, false) {
			errs = append(errs, field.Required(at.Index(i).Child("podSignature", "podController"), "must refer to a controller"))
		}
	}
	return errs
}

func validateTaints(taints []corev1.Taint, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	type pair struct {
		key    string
		effect corev1.TaintEffect
	}
	seen := map[pair]bool{}
	for i := range taints {
		t := &taints[i]
		at := path.Index(i)
		errs = append(errs, metavalidation.ValidateLabelName(t.Key, at.Child("key"))...)
		errs = append(errs, api.Invalid(at.Child("value"), t.Value, validation.IsValidLabelValue(t.Value))...)
		errs = append(errs, podspec.ValidateTaintEffect(t.Effect, at.Child("effect"))...)
		p := pair{t.Key, t.Effect}
		if seen[p] {
			twice := field.Duplicate(at, *t)
			twice.Detail = "taints must be unique by key and effect pair"
			errs = append(errs, twice)
		}
		seen[p] = true
	}
	return errs
}

func validatePodCIDRs(cidrs []string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	families := map[bool]bool{}
	for i, c := range cidrs {
		families[strings.Contains(c, ":")] = true
		errs = append(errs, validation.IsValidCIDRForLegacyField(path.Index(i), c, true, nil)...)
	}
	if len(cidrs) > len(families) {
		errs = append(errs, field.Invalid(path, cidrs, "may specify no more than one CIDR for each IP family"))
	}
	return errs
}

var featureName = regexp.MustCompile(`^[A-Z][a-zA-Z0-9]*(/[a-zA-Z][a-zA-Z0-9]*)*$`)

func validateNodeResources(s *corev1.NodeStatus) field.ErrorList {
	var errs field.ErrorList
	for _, l := range []struct {
		name string
		of   corev1.ResourceList
	}{{"capacity", s.Capacity}, {"allocatable", s.Allocatable}} {
		for _, name := range slices.Sorted(maps.Keys(l.of)) {
			errs = append(errs, podspec.ValidateQuantity(name, l.of[name], field.NewPath("status", l.name).Key(string(name)))...)
		}
	}
	for i, name := range s.DeclaredFeatures {
		at := field.NewPath("status", "declaredFeatures").Index(i)
		if len(name) > validation.DNS1123SubdomainMaxLength || !featureName.MatchString(name) {
			errs = append(errs, field.Invalid(at, name, "must be a name such as Feature or Feature/Part"))
		}
		if i > 0 && name <= s.DeclaredFeatures[i-1] {
			errs = append(errs, field.Invalid(at, name, "the list must be sorted and without duplicates"))
		}
	}
	return errs
}

// validateNodeUpdate allows the pod ranges and the provider ID to be set once,
// and labels, annotations, taints and unschedulable to change.
func validateNodeUpdate(n, old *corev1.Node) field.ErrorList {
	var errs field.ErrorList
	spec := field.NewPath("spec")
	if len(old.Spec.PodCIDRs) > 0 && !slices.Equal(n.Spec.PodCIDRs, old.Spec.PodCIDRs) {
		errs = append(errs, field.Forbidden(spec.Child("podCIDRs"), `node updates may not change podCIDR except from "" to valid`))
	}
	if old.Spec.ProviderID != "" && n.Spec.ProviderID != old.Spec.ProviderID {
		errs = append(errs, field.Forbidden(spec.Child("providerID"), `node updates may not change providerID except from "" to valid`))
	}
	if n.Spec.DoNotUseExternalID != old.Spec.DoNotUseExternalID {
		errs = append(errs, field.Forbidden(spec.Child("externalID"), "may not be updated"))
	}
	return errs
}

func validateNodeStatus(n, _ *corev1.Node) field.ErrorList {
	errs := append(validateNodeAnnotations(n.Annotations), validateNodeResources(&n.Status)...)
	seen := map[corev1.NodeAddress]bool{}
	for i, a := range n.Status.Addresses {
		if seen[a] {
			errs = append(errs, field.Duplicate(field.NewPath("status", "addresses").Index(i), a))
		}
		seen[a] = true
	}
	return errs
}
