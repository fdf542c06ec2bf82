package podspec

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func (v *checker) affinity(path *field.Path) {
	a := v.spec.Affinity
	if a == nil {
		return
	}
	if n := a.NodeAffinity; n != nil {
		checkNodeAffinity(v.errs, n, path.Child("nodeAffinity"))
	}
	if p := a.PodAffinity; p != nil {
		checkPodTerms(v.errs, p.RequiredDuringSchedulingIgnoredDuringExecution, p.PreferredDuringSchedulingIgnoredDuringExecution,
			path.Child("podAffinity"))
	}
	if p := a.PodAntiAffinity; p != nil {
		checkPodTerms(v.errs, p.RequiredDuringSchedulingIgnoredDuringExecution, p.PreferredDuringSchedulingIgnoredDuringExecution,
			path.Child("podAntiAffinity"))
	}
}

const (
	requiredTerms  = "requiredDuringSchedulingIgnoredDuringExecution"
	preferredTerms = "preferredDuringSchedulingIgnoredDuringExecution"
)

func checkNodeAffinity(errs *errorList, n *corev1.NodeAffinity, path *field.Path) {
	if r := n.RequiredDuringSchedulingIgnoredDuringExecution; r != nil {
		checkNodeSelector(errs, r, path.Child(requiredTerms))
	}
	for i := range n.PreferredDuringSchedulingIgnoredDuringExecution {
		t := &n.PreferredDuringSchedulingIgnoredDuringExecution[i]
		at := path.Child(preferredTerms).Index(i)
		checkWeight(errs, t.Weight, at.Child("weight"))
		checkNodeTerm(errs, &t.Preference, false, at.Child("preference"))
	}
}

func checkNodeSelector(errs *errorList, s *corev1.NodeSelector, path *field.Path) {
	at := path.Child("nodeSelectorTerms")
	if len(s.NodeSelectorTerms) == 0 {
		errs.add(field.Required(at, "must have at least one node selector term"))
	}
	for i := range s.NodeSelectorTerms {
		checkNodeTerm(errs, &s.NodeSelectorTerms[i], true, at.Index(i))
	}
}

func checkWeight(errs *errorList, w int32, path *field.Path) {
	if w < 1 || w > 100 {
		errs.invalid(path, w, "must be in the range 1-100")
	}
}

// checkNodeTerm checks a term. Values that no label can have are refused only if the term is required.
func checkNodeTerm(errs *errorList, t *corev1.NodeSelectorTerm, required bool, path *field.Path) {
	for i := range t.MatchExpressions {
		r := &t.MatchExpressions[i]
		at := path.Child("matchExpressions").Index(i)
		checkNodeValues(errs, r, at)
		for j, value := range r.Values {
			if required {
				errs.msgs(at.Child("values").Index(j), value, validation.IsValidLabelValue(value))
			}
		}
		errs.add(metavalidation.ValidateLabelName(r.Key, at.Child("key"))...)
	}
	for i := range t.MatchFields {
		checkNodeField(errs, &t.MatchFields[i], path.Child("matchFields").Index(i))
	}
}

func checkNodeValues(errs *errorList, r *corev1.NodeSelectorRequirement, path *field.Path) {
	at := path.Child("values")
	switch r.Operator {
	case corev1.NodeSelectorOpIn, corev1.NodeSelectorOpNotIn:
		if len(r.Values) == 0 {
			errs.add(field.Required(at, "must be specified when `operator` is 'In' or 'NotIn'"))
		}
	case corev1.NodeSelectorOpExists, corev1.NodeSelectorOpDoesNotExist:
		if len(r.Values) > 0 {
			errs.add(field.Forbidden(at, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"))
		}
	case corev1.NodeSelectorOpGt, corev1.NodeSelectorOpLt:
		if len(r.Values) != 1 {
			errs.add(field.Required(at, "must be specified single value when `operator` is 'Lt' or 'Gt'"))
		}
	default:
		errs.invalid(path.Child("operator"), r.Operator, "not a valid selector operator")
	}
}

func checkNodeField(errs *errorList, r *corev1.NodeSelectorRequirement, path *field.Path) {
	switch r.Operator {
	case corev1.NodeSelectorOpIn, corev1.NodeSelectorOpNotIn:
		if len(r.Values) != 1 {
			errs.add(field.Required(path.Child("values"),
				"must be only one value when `operator` is 'In' or 'NotIn' for node field selector"))
		}
	default:
		errs.invalid(path.Child("operator"), r.Operator, "not a valid selector operator")
	}
	if r.Key != "metadata.name" {
		errs.invalid(path.Child("key"), r.Key, "not a valid field selector key")
		return
	}
	for i, value := range r.Values {
		errs.msgs(path.Child("values").Index(i), value, validation.IsDNS1123Subdomain(value))
	}
}

func checkPodTerms(
	errs *errorList, required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm, path *field.Path,
) {
	for i := range required {
		checkPodTerm(errs, &required[i], path.Child(requiredTerms).Index(i))
	}
	for i := range preferred {
		at := path.Child(preferredTerms).Index(i)
		checkWeight(errs, preferred[i].Weight, at.Child("weight"))
		checkPodTerm(errs, &preferred[i].PodAffinityTerm, at.Child("podAffinityTerm"))
	}
}

func checkPodTerm(errs *errorList, t *corev1.PodAffinityTerm, path *field.Path) {
	checkSelector(errs, t.LabelSelector, path.Child("labelSelector"))
	checkSelector(errs, t.NamespaceSelector, path.Child("namespaceSelector"))
	for _, ns := range t.Namespaces {
		errs.msgs(path.Child("namespace"), ns, validation.IsDNS1123Label(ns))
	}
	checkLabelKeys(errs, t.MatchLabelKeys, t.LabelSelector, path.Child("matchLabelKeys"))
	checkLabelKeys(errs, t.MismatchLabelKeys, t.LabelSelector, path.Child("mismatchLabelKeys"))
	mismatch := sets.New(t.MismatchLabelKeys...)
	for i, key := range t.MatchLabelKeys {
		if mismatch.Has(key) {
			errs.invalid(path.Child("matchLabelKeys").Index(i), key, "exists in both matchLabelKeys and mismatchLabelKeys")
		}
	}
	checkTopologyKey(errs, t.TopologyKey, path.Child("topologyKey"))
}

func checkTopologyKey(errs *errorList, key string, path *field.Path) {
	if key == "" {
		errs.add(field.Required(path, "can not be empty"))
		return
	}
	errs.add(metavalidation.ValidateLabelName(key, path)...)
}

func checkSelector(errs *errorList, s *metav1.LabelSelector, path *field.Path) {
	errs.add(metavalidation.ValidateLabelSelector(s, metavalidation.LabelSelectorValidationOptions{}, path)...)
}

func (v *checker) spread(path *field.Path) {
	type pair struct {
		key  string
		when corev1.UnsatisfiableConstraintAction
	}
	seen := map[pair]bool{}
	for i := range v.spec.TopologySpreadConstraints {
		c := &v.spec.TopologySpreadConstraints[i]
		at := path.Index(i)
		if c.MaxSkew <= 0 {
			v.errs.invalid(at.Child("maxSkew"), c.MaxSkew, "must be greater than zero")
		}
		if c.TopologyKey == "" {
			v.errs.add(field.Required(at.Child("topologyKey"), "can not be empty"))
		}
		if c.WhenUnsatisfiable != corev1.DoNotSchedule && c.WhenUnsatisfiable != corev1.ScheduleAnyway {
			v.errs.add(field.NotSupported(at.Child("whenUnsatisfiable"), c.WhenUnsatisfiable,
				[]corev1.UnsatisfiableConstraintAction{corev1.DoNotSchedule, corev1.ScheduleAnyway}))
		}
		p := pair{c.TopologyKey, c.WhenUnsatisfiable}
		if seen[p] {
			v.errs.add(field.Duplicate(at.Child("{topologyKey, whenUnsatisfiable}"),
				"{"+c.TopologyKey+", "+string(c.WhenUnsatisfiable)+"}"))
		}
		seen[p] = true
		if m := c.MinDomains; m != nil {
			if *m <= 0 {
				v.errs.invalid(at.Child("minDomains"), *m, "must be greater than zero")
			} else if c.WhenUnsatisfiable != corev1.DoNotSchedule {
				v.errs.invalid(at.Child("minDomains"), *m, "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not %s",
					c.WhenUnsatisfiable)
			}
		}
		oneOfPtr(v.errs, at.Child("nodeAffinityPolicy"), c.NodeAffinityPolicy,
			corev1.NodeInclusionPolicyIgnore, corev1.NodeInclusionPolicyHonor)
		oneOfPtr(v.errs, at.Child("nodeTaintsPolicy"), c.NodeTaintsPolicy, corev1.NodeInclusionPolicyIgnore,
			corev1.NodeInclusionPolicyHonor)
		checkLabelKeys(v.errs, c.MatchLabelKeys, c.LabelSelector, at.Child("matchLabelKeys"))
		checkSelector(v.errs, c.LabelSelector, at.Child("labelSelector"))
	}
}

func checkLabelKeys(errs *errorList, keys []string, selector *metav1.LabelSelector, at *field.Path) {
	if len(keys) > 0 && selector == nil {
		errs.add(field.Forbidden(at, "must not be specified when labelSelector is not set"))
	}
	for i, key := range keys {
		errs.add(metavalidation.ValidateLabelName(key, at.Index(i))...)
	}
}
