package admission

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/settings"
)

// SupportedFields returns the plug-in that refuses, drops or warns about the fields that Wherry does not act on. It must run
// after the last mutation, and before the plug-ins that trust these fields.
func SupportedFields() Plugin {
	return Plugin{Name: "SupportedFields", Admit: Only(func(r *Request) error {
		if r.Object == nil {
			return nil
		}
		warnSysctls(r)
		return supported(r, support.NewChecker(r.Object))
	})}
}

func supported(r *Request, c *support.Checker) error {
	found := c.Check(r.Object)
	if len(found) == 0 {
		return nil
	}
	stored := map[string]bool{} // what another version has accepted must not block updates, such as the removal of a finalizer
	if r.Old != nil {
		for _, f := range c.Check(r.Old) {
			stored[f.String()] = true
		}
	}
	var errs field.ErrorList
	for _, f := range found {
		switch {
		case stored[f.String()]:
		case f.Verdict == support.Refused:
			errs = append(errs, field.Forbidden(f.Path, f.Why))
		case f.Verdict == support.Dropped:
			f.Drop()
			fallthrough
		default:
			r.Warnings = append(r.Warnings, f.String())
		}
	}
	if len(errs) > 0 {
		return apierr.Invalid(r.Kind.GVK().GroupKind().String(), r.Object.GetName(), errs)
	}
	return nil
}

// warnSysctls warns about sysctls for which nodes would reject a pod. As in Kubernetes, the API accepts them.
func warnSysctls(r *Request) {
	spec, list := sysctls(r.Object)
	if _, old := sysctls(r.Old); len(list) == 0 || slices.Equal(list, old) {
		return
	}
	if err := podspec.CheckSysctls(spec, settings.Read(r.Snapshot).AllowedUnsafeSysctls); err != nil {
		r.Warnings = append(r.Warnings, "securityContext.sysctls: nodes will reject the pod: "+err.Error())
	}
}

// sysctls returns the spec of a pod or of an object's pod template, and the spec's sysctls.
func sysctls(obj api.Object) (spec *corev1.PodSpec, list []corev1.Sysctl) {
	if pod, ok := obj.(*corev1.Pod); ok {
		spec = &pod.Spec
	} else if t := podspec.TemplateOf(obj); t != nil {
		spec = &t.Spec
	}
	if spec == nil || spec.SecurityContext == nil {
		return nil, nil
	}
	return spec, spec.SecurityContext.Sysctls
}
