package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func (v *checker) resources(r *corev1.ResourceRequirements, path *field.Path) {
	checkAmounts(v.errs, r, path, ValidateContainerResourceName)
	names := map[string]bool{}
	for _, c := range v.spec.ResourceClaims {
		names[c.Name] = true
	}
	seen := map[corev1.ResourceClaim]bool{}
	named := map[string]bool{}
	for i, c := range r.Claims {
		at := path.Child("claims").Index(i)
		switch {
		case c.Name == "":
			v.errs.add(field.Required(at, ""))
		case seen[c], seen[corev1.ResourceClaim{Name: c.Name}], c.Request == "" && named[c.Name]: // without a request, it means all
			v.errs.add(field.Duplicate(at, c.Name))
		case !names[c.Name]:
			v.errs.add(field.NotFound(at, c.Name))
		}
		if c.Request != "" {
			v.errs.msgs(at.Child("request"), c.Request, utilvalidation.IsDNS1123Label(c.Request))
		}
		seen[c] = true
		named[c.Name] = true
	}
}

// podResources checks the pod-level resource requirements.
func (v *checker) podResources(path *field.Path) {
	r := v.spec.Resources
	if r == nil {
		return
	}
	if os := v.spec.OS; os != nil && os.Name == corev1.Windows {
		v.errs.add(field.Forbidden(path, notForWindows))
		return
	}
	if len(r.Claims) > 0 {
		v.errs.add(field.Forbidden(path.Child("claims"), "claims may not be set for Resources at pod-level"))
	}
	checkAmounts(v.errs, r, path, func(name corev1.ResourceName, path *field.Path) field.ErrorList {
		errs := ValidateResourceName(name, path)
		if len(errs) == 0 && !podLevelResource(name) {
			errs = append(errs, field.NotSupported(path, name,
				[]corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceHugePagesPrefix}))
		}
		return errs
	})
	v.podOverContainers(r, path)
}

// podOverContainers rejects pod-level resources that do not cover those of the containers.
func (v *checker) podOverContainers(r *corev1.ResourceRequirements, path *field.Path) {
	requests, limits := containerTotals(v.spec)
	for _, name := range ResourceNames(r.Requests) {
		if pod, sum := r.Requests[name], requests[name]; sum.Sign() > 0 && sum.Cmp(pod) > 0 {
			v.errs.invalid(path.Child("requests").Key(string(name)), pod.String(),
				"must be greater than or equal to aggregate container requests of %s", sum.String())
		}
	}
	for _, name := range ResourceNames(r.Limits) {
		pod := r.Limits[name]
		if sum, ok := limits[name]; ok && hugePages(name) && sum.Cmp(pod) > 0 {
			v.errs.invalid(path.Child("limits").Key(string(name)), pod.String(),
				"must be greater than or equal to aggregate container limits of %s", sum.String())
		}
		for i := range v.spec.Containers {
			if own, ok := v.spec.Containers[i].Resources.Limits[name]; ok && own.Cmp(pod) > 0 {
				v.errs.invalid(path.Child("containers").Index(i).Key(string(name)).Child("limits"), own.String(),
					"must be less than or equal to pod limits of %s", pod.String())
			}
		}
	}
}

func checkAmounts(
	errs *errorList, r *corev1.ResourceRequirements, path *field.Path, validName func(corev1.ResourceName,
		*field.Path) field.ErrorList,
) {
	limits := path.Child("limits")
	requests := path.Child("requests")
	huge := false
	base := false
	note := func(name corev1.ResourceName) {
		huge = huge || hugePages(name)
		base = base || name == corev1.ResourceCPU || name == corev1.ResourceMemory
	}
	for _, name := range ResourceNames(r.Limits) {
		note(name)
		errs.add(validName(name, limits.Key(string(name)))...)
		errs.add(ValidateQuantity(name, r.Limits[name], limits.Key(string(name)))...)
		checkPages(errs, name, r.Limits[name], limits.Key(string(name)))
	}
	for _, name := range ResourceNames(r.Requests) {
		note(name)
		q := r.Requests[name]
		errs.add(validName(name, requests.Key(string(name)))...)
		errs.add(ValidateQuantity(name, q, requests.Key(string(name)))...)
		checkPages(errs, name, q, requests.Key(string(name)))
		limit, limited := r.Limits[name]
		switch {
		case !limited && !Overcommit(name):
			errs.add(field.Required(limits, "Limit must be set for non overcommitable resources"))
		case limited && !Overcommit(name) && q.Cmp(limit) != 0:
			errs.invalid(requests, q.String(), "must be equal to %s limit of %s", name, limit.String())
		case limited && q.Cmp(limit) > 0:
			errs.invalid(requests, q.String(), "must be less than or equal to %s limit of %s", name, limit.String())
		}
	}
	if huge && !base {
		errs.add(field.Forbidden(path, "HugePages require cpu or memory"))
	}
}

// checkPages requires a multiple of the page size for huge pages.
func checkPages(errs *errorList, name corev1.ResourceName, q resource.Quantity, path *field.Path) {
	if !hugePages(name) {
		return
	}
	if page := PageSize(name); page == 0 || q.Value()%page != 0 {
		errs.invalid(path, q.String(), "%s is not positive integer multiple of %s", q.String(), name)
	}
}

// ValidateOverhead checks the overhead of a pod or a RuntimeClass, which has the rules of a container's limits.
func ValidateOverhead(l corev1.ResourceList, path *field.Path) field.ErrorList {
	errs := &errorList{}
	names := ResourceNames(l)
	for _, name := range names {
		at := path.Key(string(name))
		errs.add(ValidateContainerResourceName(name, at)...)
		errs.add(ValidateQuantity(name, l[name], at)...)
		checkPages(errs, name, l[name], at)
	}
	if slices.ContainsFunc(names, hugePages) && !slices.ContainsFunc(names, Resizable) {
		errs.add(field.Forbidden(path, "HugePages require cpu or memory"))
	}
	return errs.list
}

func (v *checker) resizePolicy(all []corev1.ContainerResizePolicy, path *field.Path) {
	seen := map[corev1.ResourceName]bool{}
	for i, p := range all {
		at := path.Index(i)
		if seen[p.ResourceName] {
			v.errs.add(field.Duplicate(at, p.ResourceName))
		}
		seen[p.ResourceName] = true
		v.errs.oneOf(path, p.ResourceName, corev1.ResourceCPU, corev1.ResourceMemory)
		v.errs.oneOf(path, p.RestartPolicy, corev1.NotRequired, corev1.RestartContainer)
		if v.spec.RestartPolicy == corev1.RestartPolicyNever && p.RestartPolicy != corev1.NotRequired {
			v.errs.invalid(path, p.RestartPolicy, "must be 'NotRequired' when pod `restartPolicy` is 'Never'")
		}
	}
}
