package podspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// This file has the rules that projected volumes share with the kinds of certificates.k8s.io.

// maxSignerName has room for a domain, a slash, a namespace, a dot and a name.
const maxSignerName = 571

// ValidateSignerName checks the name of a signer.
func ValidateSignerName(name string, at *field.Path) field.ErrorList {
	if name == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	domain, rest, ok := strings.Cut(name, "/")
	if !ok || strings.Contains(rest, "/") {
		return field.ErrorList{field.Invalid(at, name, "must be a fully qualified domain and path of the form 'example.com/signer-name'")}
	}
	if len(name) > maxSignerName { // each of its labels could add an error
		return field.ErrorList{field.TooLong(at, "", maxSignerName)}
	}
	var errs field.ErrorList
	eachLabel := func(part string, check func(string) []string) {
		for l := range strings.SplitSeq(part, ".") {
			for _, msg := range check(l) {
				errs = append(errs, field.Invalid(at, part, fmt.Sprintf("validating label %q: %s", l, msg)))
			}
		}
	}
	if len(domain) > validation.DNS1123SubdomainMaxLength {
		errs = append(errs, field.TooLong(at, "", validation.DNS1123SubdomainMaxLength))
	}
	eachLabel(domain, validation.IsDNS1123Label)
	if !strings.Contains(domain, ".") {
		errs = append(errs, field.Invalid(at, domain, "should be a domain with at least two segments separated by dots"))
	}
	eachLabel(rest, validation.IsDNS1123Subdomain)
	return errs
}

// CheckBundleName checks the name of a signer's ClusterTrustBundle, or the beginning of such a name. signer may be empty.
func CheckBundleName(signer, name string, prefix bool) []string {
	if signer == "" {
		if strings.Contains(name, ":") {
			return []string{`may contain ":" only if the bundle has a signerName`}
		}
		return apivalidation.NameIsDNSSubdomain(name, prefix)
	}
	begin := strings.ReplaceAll(signer, "/", ":") + ":"
	rest, ok := strings.CutPrefix(name, begin)
	if !ok {
		return []string{fmt.Sprintf("must begin with %q, as the bundle belongs to the signer %s", begin, signer)}
	}
	return apivalidation.NameIsDNSSubdomain(rest, prefix)
}

// CertificateSeconds returns the range of maxExpirationSeconds for the pod certificates of a signer.
func CertificateSeconds(signer string) (least, most int32) {
	const hour = 60 * 60
	if domain, _, _ := strings.Cut(signer, "/"); strings.HasSuffix("."+domain, ".kubernetes.io") {
		return hour, 24 * hour
	}
	return hour, 91 * 24 * hour
}

// ValidateUserAnnotations checks the annotations that a pod passes to a signer.
func ValidateUserAnnotations(annotations map[string]string, at *field.Path) (errs field.ErrorList) {
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		errs = append(errs, validation.IsDomainPrefixedKey(at, strings.ToLower(key))...)
	}
	if apivalidation.ValidateAnnotationsSize(annotations) != nil {
		errs = append(errs, field.TooLong(at, "", apivalidation.TotalAnnotationSizeLimitB))
	}
	return errs
}

func checkTrustBundle(errs *errorList, b *corev1.ClusterTrustBundleProjection, at *field.Path, taken paths) {
	switch {
	case b.Name != nil && b.SignerName != nil:
		errs.invalid(at, b, "only one of name and signerName may be used")
	case b.Name != nil:
		errs.required(at.Child("name"), *b.Name)
		signer := strings.ReplaceAll((*b.Name)[:max(strings.LastIndex(*b.Name, ":"), 0)], ":", "/")
		errs.msgs(at.Child("name"), *b.Name, CheckBundleName(signer, *b.Name, false))
		if b.LabelSelector != nil {
			errs.invalid(at.Child("labelSelector"), b.LabelSelector, "may be used only with signerName")
		}
	case b.SignerName != nil:
		errs.add(ValidateSignerName(*b.SignerName, at.Child("signerName"))...)
		errs.add(metavalidation.ValidateLabelSelector(b.LabelSelector, metavalidation.LabelSelectorValidationOptions{},
			at.Child("labelSelector"))...)
	default:
		errs.add(field.Required(at, "either name or signerName must be specified"))
	}
	checkFile(errs, b.Path, b.Path, at.Child("path"), taken)
}

func checkPodCertificate(errs *errorList, c *corev1.PodCertificateProjection, at *field.Path, taken paths) {
	errs.add(ValidateSignerName(c.SignerName, at.Child("signerName"))...)
	errs.add(ValidateUserAnnotations(c.UserAnnotations, at.Child("userAnnotations"))...)
	if types := []string{"RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"}; !slices.Contains(types, c.KeyType) {
		errs.add(field.NotSupported(at.Child("keyType"), c.KeyType, types))
	}
	least, most := CertificateSeconds(c.SignerName)
	if s := c.MaxExpirationSeconds; s != nil && *s < least {
		errs.invalid(at.Child("maxExpirationSeconds"), *s, "if provided, maxExpirationSeconds must be >= %d", least)
	} else if s != nil && *s > most {
		errs.invalid(at.Child("maxExpirationSeconds"), *s, "if provided, maxExpirationSeconds must be <= %d", most)
	}
	for _, f := range [][2]string{
		{"credentialBundlePath", c.CredentialBundlePath}, {"keyPath", c.KeyPath}, {"certificateChainPath", c.CertificateChainPath},
	} {
		if f[1] != "" {
			checkFile(errs, f[1], f[1], at.Child(f[0]), taken)
		}
	}
	if c.CredentialBundlePath+c.KeyPath+c.CertificateChainPath == "" {
		errs.add(field.Required(at, "set credentialBundlePath, keyPath or certificateChainPath"))
	}
}

// Projections returns the sources of all projected volumes of a pod.
func Projections(spec *corev1.PodSpec) (all []corev1.VolumeProjection) {
	for _, v := range spec.Volumes {
		if v.Projected != nil {
			all = append(all, v.Projected.Sources...)
		}
	}
	return all
}
