package podspec

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Where is the place of a spec. A few rules depend on it.
type Where bool

// The places of a spec: a template or a pod.
const (
	InTemplate Where = false
	InPod      Where = true
)

// ValidateTemplate checks a defaulted pod template at path.
func ValidateTemplate(t *corev1.PodTemplateSpec, path *field.Path) field.ErrorList {
	errs := metavalidation.ValidateLabels(t.Labels, path.Child("labels"))
	errs = append(errs, apivalidation.ValidateAnnotations(t.Annotations, path.Child("annotations"))...)
	errs = append(errs, ValidateStartAfter(&t.ObjectMeta, path.Child("metadata"))...)
	errs = append(errs, ValidateAnnotations(t.Annotations, &t.Spec, path.Child("annotations"))...)
	errs = append(errs, Validate(&t.Spec, InTemplate, path.Child("spec"))...)
	errs = append(errs, ValidateWithMetadata(&t.ObjectMeta, &t.Spec, InTemplate, path.Child("spec"))...)
	if len(t.Spec.EphemeralContainers) > 0 {
		errs = append(errs, field.Forbidden(path.Child("spec", "ephemeralContainers"),
			"ephemeral containers not allowed in pod template"))
	}
	return errs
}

// Validate checks a defaulted pod spec at path.
func Validate(s *corev1.PodSpec, in Where, path *field.Path) field.ErrorList {
	v := &checker{errs: &errorList{}, spec: s, in: in, volumes: map[string]*corev1.Volume{}}
	v.checkVolumes(path.Child("volumes"))
	v.claims(path.Child("resourceClaims"))
	v.containers(path.Child("containers"))
	v.initContainers(path.Child("initContainers"))
	v.ephemeralContainers(path.Child("ephemeralContainers"))
	v.podResources(path.Child("resources"))
	v.hostNetwork(path)
	v.errs.oneOf(path.Child("restartPolicy"), s.RestartPolicy, corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure,
		corev1.RestartPolicyNever)
	v.errs.oneOf(path.Child("dnsPolicy"), s.DNSPolicy, corev1.DNSClusterFirstWithHostNet, corev1.DNSClusterFirst,
		corev1.DNSDefault, corev1.DNSNone)
	v.errs.add(metavalidation.ValidateLabels(s.NodeSelector, path.Child("nodeSelector"))...)
	v.podSecurity(path)
	v.affinity(path.Child("affinity"))
	v.dnsConfig(path.Child("dnsConfig"))
	v.gates(path)
	v.spread(path.Child("topologySpreadConstraints"))
	v.names(path)
	v.errs.add(ValidateTolerations(s.Tolerations, path.Child("tolerations"))...)
	v.hostAliases(path.Child("hostAliases"))
	v.errs.add(ValidateOverhead(s.Overhead, path.Child("overhead"))...)
	v.os(path)
	return v.errs.list
}

// checker has the rules that look at more than one part of a spec. The other rules are functions.
type checker struct {
	errs    *errorList
	spec    *corev1.PodSpec
	in      Where
	volumes map[string]*corev1.Volume
}

func (v *checker) names(path *field.Path) {
	s := v.spec
	if s.ServiceAccountName != "" {
		v.errs.msgs(path.Child("serviceAccountName"), s.ServiceAccountName,
			apivalidation.ValidateServiceAccountName(s.ServiceAccountName, false))
	}
	if s.NodeName != "" {
		v.errs.msgs(path.Child("nodeName"), s.NodeName, apivalidation.NameIsDNSSubdomain(s.NodeName, false))
	}
	if d := s.ActiveDeadlineSeconds; d != nil && (*d < 1 || *d > math.MaxInt32) {
		v.errs.invalid(path.Child("activeDeadlineSeconds"), *d, "%s", validation.InclusiveRangeError(1, math.MaxInt32))
	}
	if s.Hostname != "" {
		v.errs.msgs(path.Child("hostname"), s.Hostname, validation.IsDNS1123Label(s.Hostname))
	}
	if s.Subdomain != "" {
		v.errs.msgs(path.Child("subdomain"), s.Subdomain, validation.IsDNS1123Label(s.Subdomain))
	}
	v.hostnameOverride(path.Child("hostnameOverride"))
	if s.PriorityClassName != "" {
		v.errs.msgs(path.Child("priorityClassName"), s.PriorityClassName,
			apivalidation.NameIsDNSSubdomain(s.PriorityClassName, false))
	}
	if n := s.RuntimeClassName; n != nil {
		v.errs.msgs(path.Child("runtimeClassName"), *n, apivalidation.NameIsDNSSubdomain(*n, false))
	}
	oneOfPtr(v.errs, path.Child("preemptionPolicy"), s.PreemptionPolicy, corev1.PreemptLowerPriority, corev1.PreemptNever)
}

func (v *checker) hostnameOverride(path *field.Path) {
	s := v.spec
	if s.HostnameOverride == nil {
		return
	}
	name := *s.HostnameOverride
	v.errs.msgs(path, name, validation.IsDNS1123Subdomain(name))
	if len(name) > 64 {
		v.errs.add(field.TooLong(path, name, 64))
	}
	if s.SetHostnameAsFQDN != nil && *s.SetHostnameAsFQDN {
		v.errs.add(field.Forbidden(path, "may not be specified when setHostnameAsFQDN is true"))
	}
	if s.HostNetwork {
		v.errs.add(field.Forbidden(path, "may not be specified when hostNetwork is true"))
	}
}

func (v *checker) gates(path *field.Path) {
	for i, g := range v.spec.ReadinessGates {
		v.errs.msgs(path.Child("readinessGates").Index(i).Child("conditionType"), string(g.ConditionType),
			validation.IsQualifiedName(string(g.ConditionType)))
	}
	seen := map[string]bool{}
	for i, g := range v.spec.SchedulingGates {
		at := path.Child("schedulingGates").Index(i)
		v.errs.msgs(at.Child("name"), g.Name, validation.IsQualifiedName(g.Name))
		if seen[g.Name] {
			v.errs.add(field.Duplicate(at, g.Name))
		}
		seen[g.Name] = true
	}
}

func (v *checker) claims(path *field.Path) {
	seen := map[string]bool{}
	for i, c := range v.spec.ResourceClaims {
		at := path.Index(i)
		if c.Name == "" {
			v.errs.add(field.Required(at.Child("name"), ""))
		} else {
			v.errs.msgs(at.Child("name"), c.Name, validation.IsDNS1123Label(c.Name))
		}
		if seen[c.Name] {
			v.errs.add(field.Duplicate(at.Child("name"), c.Name))
		}
		seen[c.Name] = true
		switch {
		case c.ResourceClaimName != nil && c.ResourceClaimTemplateName != nil:
			v.errs.invalid(at, c, "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified")
		case c.ResourceClaimName == nil && c.ResourceClaimTemplateName == nil:
			v.errs.invalid(at, c, "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`")
		case c.ResourceClaimName != nil:
			v.errs.msgs(at.Child("resourceClaimName"), *c.ResourceClaimName, validation.IsDNS1123Subdomain(*c.ResourceClaimName))
		default:
			name := *c.ResourceClaimTemplateName
			v.errs.msgs(at.Child("resourceClaimTemplateName"), name, validation.IsDNS1123Subdomain(name))
		}
	}
}

func (v *checker) hostAliases(path *field.Path) {
	for i, a := range v.spec.HostAliases {
		v.errs.add(validation.IsValidIPForLegacyField(path.Index(i).Child("ip"), a.IP, true, nil)...)
		for j, name := range a.Hostnames {
			v.errs.msgs(path.Index(i).Child("hostnames").Index(j), name, validation.IsDNS1123Subdomain(name))
		}
	}
}
