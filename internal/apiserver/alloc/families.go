package alloc

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

// Families completes ipFamilyPolicy and ipFamilies of a valid service from the cluster's families,
// and rejects families that the cluster lacks.
func (a *Allocator) Families(svc *corev1.Service) field.ErrorList {
	spec := &svc.Spec
	path := field.NewPath("spec")
	if spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	if spec.ClusterIP == "" && len(spec.ClusterIPs) > 0 {
		spec.ClusterIP = spec.ClusterIPs[0]
	}
	available := a.cfg.Services.Families()
	policy := corev1.IPFamilyPolicySingleStack
	if spec.ClusterIP == corev1.ClusterIPNone && len(spec.Selector) == 0 {
		// Its endpoints are written manually and may have any family.
		available = union(available, []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol})
		policy = corev1.IPFamilyPolicyRequireDualStack
	}
	policy = ptr.Deref(spec.IPFamilyPolicy, policy)
	errs := checkPolicy(spec, policy, len(available) > 1)
	for i, f := range spec.IPFamilies {
		if !slices.Contains(available, f) {
			errs = append(errs, field.Invalid(path.Child("ipFamilies").Index(i), f, "not configured on this cluster"))
		}
	}
	for i := len(spec.IPFamilies); i < len(spec.ClusterIPs) && spec.ClusterIP != corev1.ClusterIPNone; i++ {
		f := api.FamilyOfText(spec.ClusterIPs[i])
		if !slices.Contains(available, f) {
			errs = append(errs,
				field.Invalid(path.Child("clusterIPs").Index(i), spec.ClusterIPs, fmt.Sprintf("%s is not configured on this cluster", f)))
		}
		spec.IPFamilies = append(spec.IPFamilies, f)
	}
	spec.IPFamilyPolicy = &policy
	spec.IPFamilies = union(spec.IPFamilies, available)
	if policy == corev1.IPFamilyPolicySingleStack {
		spec.IPFamilies = spec.IPFamilies[:1]
	}
	return errs
}

// checkPolicy rejects a policy that contradicts the service's fields or the available families.
func checkPolicy(spec *corev1.ServiceSpec, policy corev1.IPFamilyPolicy, dualStack bool) field.ErrorList {
	var problem string
	switch single := policy == corev1.IPFamilyPolicySingleStack; {
	case single && len(spec.ClusterIPs) > 1:
		problem = "must be 'RequireDualStack' or 'PreferDualStack' when multiple cluster IPs are specified"
	case single && len(spec.IPFamilies) > 1:
		problem = "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified"
	case policy == corev1.IPFamilyPolicyRequireDualStack && !dualStack:
		problem = "this cluster is not configured for dual-stack services"
	default:
		return nil
	}
	return field.ErrorList{field.Invalid(field.NewPath("spec", "ipFamilyPolicy"), policy, problem)}
}

// union appends the families of more that list lacks.
func union(list, more []corev1.IPFamily) []corev1.IPFamily {
	for _, f := range more {
		if !slices.Contains(list, f) {
			list = append(list, f)
		}
	}
	return list
}
