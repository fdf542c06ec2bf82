package podspec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Limits of a pod's dnsConfig.
const (
	maxNameservers = 3
	maxSearches    = 32
	maxSearchChars = 2048
)

func (v *checker) dnsConfig(path *field.Path) {
	c := v.spec.DNSConfig
	if v.spec.DNSPolicy == corev1.DNSNone {
		if c == nil {
			v.errs.add(field.Required(path, "must provide `dnsConfig` when `dnsPolicy` is None"))
			return
		}
		if len(c.Nameservers) == 0 {
			v.errs.add(field.Required(path.Child("nameservers"),
				"must provide at least one DNS nameserver when `dnsPolicy` is None"))
			return
		}
	}
	if c == nil {
		return
	}
	if len(c.Nameservers) > maxNameservers {
		v.errs.invalid(path.Child("nameservers"), c.Nameservers, "must not have more than %d nameservers", maxNameservers)
	}
	for i, ns := range c.Nameservers {
		v.errs.add(validation.IsValidIPForLegacyField(path.Child("nameservers").Index(i), ns, true, nil)...)
	}
	at := path.Child("searches")
	if len(c.Searches) > maxSearches {
		v.errs.invalid(at, c.Searches, "must not have more than %d search paths", maxSearches)
	}
	if len(strings.Join(c.Searches, " ")) > maxSearchChars {
		v.errs.invalid(at, c.Searches,
			"must not have more than %d characters (including spaces) in the search list", maxSearchChars)
	}
	for i, s := range c.Searches {
		if s == "." {
			continue
		}
		v.errs.msgs(at.Index(i), s, validation.IsDNS1123SubdomainWithUnderscore(strings.TrimSuffix(s, ".")))
	}
	for i, o := range c.Options {
		if o.Name == "" {
			v.errs.add(field.Required(path.Child("options").Index(i), "must not be empty"))
		}
	}
}
