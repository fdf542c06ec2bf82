package podspec

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

const (
	sysctlPattern    = `([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?`
	maxSysctlLength  = 253
	maxProfileLength = 4095
)

var sysctlName = lazyregexp.New("^" + sysctlPattern + "$")

func privileged(sc *corev1.SecurityContext) bool {
	return sc != nil && sc.Privileged != nil && *sc.Privileged
}

func checkUserID(errs *errorList, id *int64, p *field.Path) {
	if id != nil {
		errs.msgs(p, *id, validation.IsValidUserID(*id))
	}
}

func checkGroupID(errs *errorList, id *int64, p *field.Path) {
	if id != nil {
		errs.msgs(p, *id, validation.IsValidGroupID(*id))
	}
}

func (v *checker) podSecurity(path *field.Path) {
	s := v.spec
	sc := v.spec.SecurityContext
	at := path.Child("securityContext")
	if s.ShareProcessNamespace != nil && *s.ShareProcessNamespace && s.HostPID {
		v.errs.invalid(path.Child("shareProcessNamespace"), true, "ShareProcessNamespace and HostPID cannot both be enabled")
	}
	if s.HostUsers != nil && !*s.HostUsers {
		for _, f := range []struct {
			name string
			set  bool
		}{{"hostPID", s.HostPID}, {"hostIPC", s.HostIPC}, {"hostNetwork", s.HostNetwork}} {
			if f.set {
				v.errs.add(field.Forbidden(path.Child(f.name), "when `hostUsers` is false"))
			}
		}
	}
	if sc == nil {
		return
	}
	oneOfPtr(v.errs, at.Child("seLinuxChangePolicy"), sc.SELinuxChangePolicy, corev1.SELinuxChangePolicyMountOption,
		corev1.SELinuxChangePolicyRecursive)
	checkGroupID(v.errs, sc.FSGroup, at.Child("fsGroup"))
	checkUserID(v.errs, sc.RunAsUser, at.Child("runAsUser"))
	checkGroupID(v.errs, sc.RunAsGroup, at.Child("runAsGroup"))
	for i, g := range sc.SupplementalGroups {
		checkGroupID(v.errs, &g, at.Child("supplementalGroups").Index(i))
	}
	v.sysctls(sc.Sysctls, at.Child("sysctls"))
	oneOfPtr(v.errs, at.Child("fsGroupChangePolicy"), sc.FSGroupChangePolicy, corev1.FSGroupChangeAlways,
		corev1.FSGroupChangeOnRootMismatch)
	oneOfPtr(v.errs, at.Child("supplementalGroupsPolicy"), sc.SupplementalGroupsPolicy, corev1.SupplementalGroupsPolicyMerge,
		corev1.SupplementalGroupsPolicyStrict)
	checkSeccomp(v.errs, sc.SeccompProfile, at.Child("seccompProfile"))
	checkAppArmor(v.errs, sc.AppArmorProfile, at.Child("appArmorProfile"))
}

func (v *checker) sysctls(all []corev1.Sysctl, path *field.Path) {
	seen := map[string]bool{}
	for i, s := range all {
		at := path.Index(i).Child("name")
		switch {
		case s.Name == "":
			v.errs.add(field.Required(at, ""))
		case len(s.Name) > maxSysctlLength || !sysctlName().MatchString(s.Name):
			v.errs.invalid(at, s.Name, "must have at most %d characters and match regex %s", maxSysctlLength, sysctlPattern)
		case seen[s.Name]:
			v.errs.add(field.Duplicate(at, s.Name))
		}
		seen[s.Name] = true
		switch name := DottedSysctl(s.Name); {
		case v.spec.HostNetwork && Sysctls(networkSysctls).contains(name):
			v.errs.invalid(at, s.Name, "may not be specified when 'hostNetwork' is true")
		case v.spec.HostIPC && Sysctls(ipcSysctls).contains(name):
			v.errs.invalid(at, s.Name, "may not be specified when 'hostIPC' is true")
		}
	}
}

func (v *checker) security(sc *corev1.SecurityContext, path *field.Path) {
	if sc == nil {
		return
	}
	checkUserID(v.errs, sc.RunAsUser, path.Child("runAsUser"))
	checkGroupID(v.errs, sc.RunAsGroup, path.Child("runAsGroup"))
	oneOfPtr(v.errs, path.Child("procMount"), sc.ProcMount, corev1.DefaultProcMount, corev1.UnmaskedProcMount)
	// Without a user namespace, an unmasked /proc would give the container's root the kernel's files of the host.
	if ptr.Deref(sc.ProcMount, "") == corev1.UnmaskedProcMount && ptr.Deref(v.spec.HostUsers, true) {
		v.errs.invalid(path.Child("procMount"), *sc.ProcMount, "`hostUsers` must be false to use `Unmasked`")
	}
	checkSeccomp(v.errs, sc.SeccompProfile, path.Child("seccompProfile"))
	checkAppArmor(v.errs, sc.AppArmorProfile, path.Child("appArmorProfile"))
	if sc.AllowPrivilegeEscalation == nil || *sc.AllowPrivilegeEscalation {
		return
	}
	if privileged(sc) {
		v.errs.invalid(path, sc, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true")
	}
	if sc.Capabilities != nil && slices.Contains(sc.Capabilities.Add, "CAP_SYS_ADMIN") {
		v.errs.invalid(path, sc, "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN")
	}
}

func checkSeccomp(errs *errorList, s *corev1.SeccompProfile, path *field.Path) {
	if s == nil {
		return
	}
	at := path.Child("localhostProfile")
	switch s.Type {
	case corev1.SeccompProfileTypeLocalhost:
		if s.LocalhostProfile == nil {
			errs.add(field.Required(at, "must be set when seccomp type is Localhost"))
		} else {
			checkLocalPath(errs, *s.LocalhostProfile, at)
		}
		return
	case corev1.SeccompProfileTypeRuntimeDefault, corev1.SeccompProfileTypeUnconfined:
	case "":
		errs.add(field.Required(path.Child("type"), "type is required when seccompProfile is set"))
	default:
		errs.add(field.NotSupported(path.Child("type"), s.Type, []corev1.SeccompProfileType{
			corev1.SeccompProfileTypeLocalhost, corev1.SeccompProfileTypeRuntimeDefault, corev1.SeccompProfileTypeUnconfined,
		}))
	}
	if s.LocalhostProfile != nil {
		errs.invalid(at, s, "can only be set when seccomp type is Localhost")
	}
}

func checkAppArmor(errs *errorList, a *corev1.AppArmorProfile, path *field.Path) {
	if a == nil {
		return
	}
	at := path.Child("localhostProfile")
	switch a.Type {
	case corev1.AppArmorProfileTypeLocalhost:
		switch name := ptr.Deref(a.LocalhostProfile, ""); {
		case name == "":
			errs.add(field.Required(at, "must be set when AppArmor type is Localhost"))
		case name != strings.TrimSpace(name):
			errs.invalid(at, name, "must not be padded with whitespace")
		case len(name) > maxProfileLength:
			errs.add(field.TooLong(at, "", maxProfileLength))
		}
		return
	case corev1.AppArmorProfileTypeRuntimeDefault, corev1.AppArmorProfileTypeUnconfined:
	case "":
		errs.add(field.Required(path.Child("type"), "type is required when appArmorProfile is set"))
		return
	default:
		errs.add(field.NotSupported(path.Child("type"), a.Type, []corev1.AppArmorProfileType{
			corev1.AppArmorProfileTypeLocalhost, corev1.AppArmorProfileTypeRuntimeDefault, corev1.AppArmorProfileTypeUnconfined,
		}))
		return
	}
	if a.LocalhostProfile != nil {
		errs.invalid(at, a, "can only be set when AppArmor type is Localhost")
	}
}
