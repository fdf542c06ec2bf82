package core

import (
	"cmp"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

func validatePodStatus(p, old *corev1.Pod) field.ErrorList {
	path := field.NewPath("status")
	errs := slices.Concat(api.NotNegative(path.Child("observedGeneration"), p.Status.ObservedGeneration),
		podspec.ValidateAnnotations(p.Annotations, &p.Spec, field.NewPath("metadata", "annotations")),
		podspec.ValidateAnnotationsUpdate(p.Annotations, old.Annotations),
		validation.ValidateImmutableField(p.Status.QOSClass, old.Status.QOSClass, path.Child("qosClass")))
	if n := p.Status.NominatedNodeName; n != "" {
		errs = append(errs, api.Invalid(path.Child("nominatedNodeName"), n, validation.NameIsDNSSubdomain(n, false))...)
		if old.Spec.NodeName != "" {
			errs = append(errs,
				field.Invalid(path.Child("nominatedNodeName"), n, "may not be set on pods that are already bound to a node"))
		}
	}
	for i, c := range p.Status.Conditions {
		errs = append(errs,
			api.Invalid(path.Child("conditions").Index(i).Child("type"), c.Type, utilvalidation.IsQualifiedName(string(c.Type)))...)
		errs = append(errs, api.NotNegative(path.Child("conditions").Index(i).Child("observedGeneration"), c.ObservedGeneration)...)
	}
	is := &p.Status
	was := &old.Status
	spec := &p.Spec
	apps := path.Child("containerStatuses")
	inits := path.Child("initContainerStatuses")
	debuggers := path.Child("ephemeralContainerStatuses")
	errs = slices.Concat(errs, validatePodAddresses(is, path),
		validateClaimStatuses(is.ResourceClaimStatuses, spec, path.Child("resourceClaimStatuses")),
		validateExtendedClaim(is.ExtendedResourceClaimStatus, spec, path.Child("extendedResourceClaimStatus")),
		validateContainerStatuses(is.ContainerStatuses, p, spec.Containers, apps),
		validateContainerStatuses(is.InitContainerStatuses, p, spec.InitContainers, inits),
		validateTransitions(is.ContainerStatuses, was.ContainerStatuses, mayRestart(spec, spec.Containers), apps),
		validateTransitions(is.InitContainerStatuses, was.InitContainerStatuses, mayRestart(spec, spec.InitContainers), inits),
		validateTransitions(is.EphemeralContainerStatuses, was.EphemeralContainerStatuses, neverRestarts, debuggers))
	for i, c := range is.EphemeralContainerStatuses {
		errs = append(errs, validateUser(c.User, spec, debuggers.Index(i))...)
		if len(c.AllocatedResourcesStatus) > 0 {
			errs = append(errs,
				field.Forbidden(debuggers.Index(i).Child("allocatedResourcesStatus"), "ephemeral containers have no devices"))
		}
	}
	return errs
}

func validatePodAddresses(s *corev1.PodStatus, path *field.Path) (errs field.ErrorList) {
	check := func(at *field.Path, all []string) {
		families := map[bool]bool{}
		for i, ip := range all {
			errs = append(errs, utilvalidation.IsValidIPForLegacyField(at.Index(i), ip, true, nil)...)
			families[strings.Contains(ip, ":")] = true
		}
		if len(families) < len(all) {
			errs = append(errs, field.Invalid(at, all, "may specify no more than one IP for each IP family"))
		}
	}
	var own, hosts []string
	for _, ip := range s.PodIPs {
		own = append(own, ip.IP)
	}
	for _, ip := range s.HostIPs {
		hosts = append(hosts, ip.IP)
	}
	check(path.Child("podIPs"), own)
	check(path.Child("hostIPs"), hosts)
	if len(hosts) > 0 && hosts[0] != s.HostIP {
		errs = append(errs, field.Invalid(path.Child("hostIPs").Index(0).Child("ip"), hosts[0], "must be equal to `hostIP`"))
	}
	return errs
}

// validateTransitions checks that a terminated container stays terminated, unless it may restart.
func validateTransitions(
	is, was []corev1.ContainerStatus, restarts func(name string, failed bool) bool, path *field.Path,
) (errs field.ErrorList) {
	ended := map[string]bool{}
	for _, c := range was {
		if t := c.State.Terminated; t != nil && !restarts(c.Name, t.ExitCode != 0 || t.Reason == podspec.ReasonNodeShutdown) {
			ended[c.Name] = true
		}
	}
	for i, c := range is {
		if ended[c.Name] && c.State.Terminated == nil {
			errs = append(errs, field.Forbidden(path.Index(i).Child("state"), "may not be transitioned to non-terminated state"))
		}
	}
	return errs
}

func neverRestarts(string, bool) bool { return false }

// mayRestart returns a function that reports whether one of the containers may run again after it has ended. The node decides
// for containers with a policy of their own.
func mayRestart(spec *corev1.PodSpec, containers []corev1.Container) func(name string, failed bool) bool {
	all := podspec.MayRestartAll(spec)
	return func(name string, failed bool) bool {
		c := containerNamed(containers, name)
		switch {
		case all:
			return true
		case c == nil:
			return false
		case c.RestartPolicy != nil, spec.RestartPolicy == corev1.RestartPolicyAlways:
			return true
		}
		return failed && spec.RestartPolicy == corev1.RestartPolicyOnFailure
	}
}

// containerNamed returns the container with a name, or nil.
func containerNamed(list []corev1.Container, name string) *corev1.Container {
	for i := range list {
		if list[i].Name == name {
			return &list[i]
		}
	}
	return nil
}

func validateContainerStatuses(
	all []corev1.ContainerStatus, p *corev1.Pod, containers []corev1.Container, path *field.Path,
) (errs field.ErrorList) {
	for i := range all {
		s := &all[i]
		at := path.Index(i)
		errs = append(errs, validateUser(s.User, &p.Spec, at)...)
		for j, r := range s.AllocatedResourcesStatus {
			at := at.Child("allocatedResourcesStatus").Index(j)
			if c := containerNamed(containers, s.Name); c != nil && !hasResource(c, r.Name, p.Status.ExtendedResourceClaimStatus) {
				errs = append(errs, field.Invalid(at.Child("name"), r.Name, "must be a resource or a claim of the container"))
			}
			errs = append(errs, validateHealth(r.Resources, at.Child("resources"))...)
		}
	}
	return errs
}

// validateUser checks the IDs in the container status at path. An image may name any ID of 32 bits.
func validateUser(u *corev1.ContainerUser, spec *corev1.PodSpec, path *field.Path) (errs field.ErrorList) {
	if u == nil || u.Linux == nil {
		return nil
	}
	if spec.OS != nil && spec.OS.Name == corev1.Windows {
		return field.ErrorList{field.Forbidden(path.Child("user", "linux"), "cannot be set for a windows pod")}
	}
	check := func(name string, ids ...int64) {
		for _, id := range ids {
			if id < 0 || id > math.MaxUint32 {
				errs = append(errs, field.Invalid(path.Child("user", "linux", name), id, "must be an unsigned number of 32 bits"))
			}
		}
	}
	check("uid", u.Linux.UID)
	check("gid", u.Linux.GID)
	check("supplementalGroups", u.Linux.SupplementalGroups...)
	return errs
}

// hasResource reports whether a container requests a resource. The names of claims are claim:NAME and claim:NAME/REQUEST.
func hasResource(c *corev1.Container, name corev1.ResourceName, extended *corev1.PodExtendedResourceClaimStatus) bool {
	ref, isClaim := strings.CutPrefix(string(name), "claim:")
	if !isClaim {
		_, ok := c.Resources.Requests[name]
		return ok
	}
	claim, request, _ := strings.Cut(ref, "/")
	if slices.Contains(c.Resources.Claims, corev1.ResourceClaim{Name: claim, Request: request}) {
		return true
	}
	if extended == nil || extended.ResourceClaimName != claim {
		return false
	}
	return slices.ContainsFunc(extended.RequestMappings, func(m corev1.ContainerExtendedResourceRequest) bool {
		return m.ContainerName == c.Name && m.RequestName == request
	})
}

func validateHealth(devices []corev1.ResourceHealth, path *field.Path) (errs field.ErrorList) {
	seen := map[corev1.ResourceID]bool{}
	for i, d := range devices {
		at := path.Index(i)
		errs = append(errs, api.OneOf(at.Child("health"), d.Health,
			corev1.ResourceHealthStatusHealthy, corev1.ResourceHealthStatusUnhealthy, corev1.ResourceHealthStatusUnknown)...)
		if m := d.Message; m != nil && len(*m) > corev1.ResourceHealthMessageMaxLength {
			errs = append(errs, field.TooLong(at.Child("message"), "", corev1.ResourceHealthMessageMaxLength))
		} else if m != nil {
			errs = append(errs, api.Required(at.Child("message"), *m)...)
		}
		if seen[d.ResourceID] {
			errs = append(errs, field.Duplicate(at.Child("resourceID"), d.ResourceID))
		}
		seen[d.ResourceID] = true
	}
	return errs
}

func validateClaimStatuses(all []corev1.PodResourceClaimStatus, spec *corev1.PodSpec, path *field.Path) (errs field.ErrorList) {
	unlisted := map[string]bool{}
	for _, c := range spec.ResourceClaims {
		unlisted[c.Name] = true
	}
	for i, s := range all {
		at := path.Index(i)
		if !unlisted[s.Name] {
			errs = append(errs, field.Invalid(at.Child("name"), s.Name, "must be in spec.resourceClaims, and be listed once"))
		}
		delete(unlisted, s.Name)
		if name := s.ResourceClaimName; name != nil {
			errs = append(errs, api.Invalid(at.Child("resourceClaimName"), *name, utilvalidation.IsDNS1123Subdomain(*name))...)
		}
	}
	return errs
}

func validateExtendedClaim(s *corev1.PodExtendedResourceClaimStatus, spec *corev1.PodSpec, path *field.Path) field.ErrorList {
	if s == nil {
		return nil
	}
	errs := api.Invalid(path.Child("resourceClaimName"), s.ResourceClaimName, utilvalidation.IsDNS1123Subdomain(s.ResourceClaimName))
	if len(s.RequestMappings) == 0 {
		errs = append(errs, field.Required(path.Child("requestMappings"), ""))
	}
	seen := map[corev1.ContainerExtendedResourceRequest]bool{}
	for i, m := range s.RequestMappings {
		at := path.Child("requestMappings").Index(i)
		if c := cmp.Or(containerNamed(spec.Containers, m.ContainerName), containerNamed(spec.InitContainers, m.ContainerName)); c == nil {
			errs = append(errs, field.NotFound(at.Child("containerName"), m.ContainerName))
		} else if _, ok := c.Resources.Requests[corev1.ResourceName(m.ResourceName)]; !ok {
			errs = append(errs, field.Invalid(at.Child("resourceName"), m.ResourceName, "must be a resource of the container"))
		}
		errs = append(errs, api.Invalid(at.Child("requestName"), m.RequestName, utilvalidation.IsDNS1123Label(m.RequestName))...)
		if seen[m] {
			errs = append(errs, field.Duplicate(at, m))
		}
		seen[m] = true
	}
	return errs
}
