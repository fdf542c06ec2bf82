package certificates

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/certparse"
)

const (
	minSeconds    = 600
	legacyUnknown = "kubernetes.io/legacy-unknown"
)

func usages() []certificatesv1.KeyUsage {
	all := []certificatesv1.KeyUsage{
		certificatesv1.UsageSigning, certificatesv1.UsageDigitalSignature, certificatesv1.UsageContentCommitment,
		certificatesv1.UsageKeyEncipherment, certificatesv1.UsageKeyAgreement, certificatesv1.UsageDataEncipherment,
		certificatesv1.UsageCertSign, certificatesv1.UsageCRLSign, certificatesv1.UsageEncipherOnly, certificatesv1.UsageDecipherOnly,
		certificatesv1.UsageAny, certificatesv1.UsageServerAuth, certificatesv1.UsageClientAuth, certificatesv1.UsageCodeSigning,
		certificatesv1.UsageEmailProtection, certificatesv1.UsageSMIME, certificatesv1.UsageIPsecEndSystem,
		certificatesv1.UsageIPsecTunnel, certificatesv1.UsageIPsecUser, certificatesv1.UsageTimestamping,
		certificatesv1.UsageOCSPSigning, certificatesv1.UsageMicrosoftSGC, certificatesv1.UsageNetscapeSGC,
	}
	slices.Sort(all)
	return all
}

func validateRequest(r *certificatesv1.CertificateSigningRequest) field.ErrorList {
	var errs field.ErrorList
	at := field.NewPath("spec")
	if err := parse(r.Spec.Request); err != nil {
		errs = append(errs, field.Invalid(at.Child("request"), r.Spec.Request, err.Error()))
	}
	if len(r.Spec.Usages) == 0 {
		errs = append(errs, field.Required(at.Child("usages"), ""))
	}
	known := usages()
	for i, u := range r.Spec.Usages {
		errs = append(errs, api.OneOf(at.Child("usages").Index(i), u, known...)...)
		if slices.Contains(r.Spec.Usages[:i], u) {
			errs = append(errs, field.Duplicate(at.Child("usages").Index(i), u))
		}
	}
	if r.Spec.SignerName == legacyUnknown {
		errs = append(errs,
			field.Invalid(at.Child("signerName"), r.Spec.SignerName, "the legacy signerName is not allowed via this API version"))
	} else {
		errs = append(errs, podspec.ValidateSignerName(r.Spec.SignerName, at.Child("signerName"))...)
	}
	if s := r.Spec.ExpirationSeconds; s != nil && *s < minSeconds {
		errs = append(errs,
			field.Invalid(at.Child("expirationSeconds"), *s, "may not specify a duration less than 600 seconds (10 minutes)"))
	}
	return append(errs, validateConditions(r.Status.Conditions)...)
}

// parse checks that a request is in PEM format and signed with the key that it
// contains.
func parse(text []byte) error {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE REQUEST" {
		return errors.New("PEM block type must be CERTIFICATE REQUEST")
	}
	request, err := certparse.Request(block.Bytes)
	if err != nil {
		return err
	}
	return request.CheckSignature()
}

func validateStatus(r, old *certificatesv1.CertificateSigningRequest) field.ErrorList {
	errs := append(validateConditions(r.Status.Conditions), validateApproval(r, old)...)
	for _, t := range []certificatesv1.RequestConditionType{certificatesv1.CertificateApproved, certificatesv1.CertificateDenied} {
		if conditionOf(r, t) != nil && conditionOf(old, t) == nil {
			errs = append(errs, field.Forbidden(field.NewPath("status", "conditions"),
				fmt.Sprintf("a condition of type %q may only be added through /approval", t)))
		}
	}
	at := field.NewPath("status", "certificate")
	if was := old.Status.Certificate; len(was) > 0 && !bytes.Equal(r.Status.Certificate, was) {
		errs = append(errs, field.Forbidden(at, "may not change once set; create another request"))
	}
	if len(r.Status.Certificate) == 0 {
		return errs
	}
	blocks := 0
	for rest := r.Status.Certificate; ; blocks++ {
		var b *pem.Block
		b, rest = pem.Decode(rest)
		if b == nil {
			break
		}
		if b.Type != "CERTIFICATE" {
			return append(errs,
				field.Invalid(at, "<certificate data>", fmt.Sprintf("only CERTIFICATE PEM blocks are allowed, found %q", b.Type)))
		}
		if len(b.Headers) > 0 {
			return append(errs, field.Invalid(at, "<certificate data>", "must not have PEM headers"))
		}
		if _, err := certparse.Certificate(b.Bytes); err != nil {
			return append(errs, field.Invalid(at, "<certificate data>", err.Error()))
		}
	}
	if blocks == 0 {
		errs = append(errs, field.Invalid(at, "<certificate data>", "must contain at least one CERTIFICATE PEM block"))
	}
	return errs
}

func validateConditions(all []certificatesv1.CertificateSigningRequestCondition) field.ErrorList {
	var errs field.ErrorList
	at := field.NewPath("status", "conditions")
	seen := map[certificatesv1.RequestConditionType]bool{}
	for i, c := range all {
		itemAt := at.Index(i)
		errs = append(errs, api.Required(itemAt.Child("type"), c.Type)...)
		switch states := []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue, corev1.ConditionUnknown}; {
		case c.Status == "":
			errs = append(errs, field.Required(itemAt.Child("status"), ""))
		case decision(c.Type) || c.Type == certificatesv1.CertificateFailed:
			if c.Status != corev1.ConditionTrue {
				errs = append(errs, field.NotSupported(itemAt.Child("status"), c.Status, []corev1.ConditionStatus{corev1.ConditionTrue}))
			}
		case !slices.Contains(states, c.Status):
			errs = append(errs, field.NotSupported(itemAt.Child("status"), c.Status, states))
		}
		deniesApproved := c.Type == certificatesv1.CertificateDenied && seen[certificatesv1.CertificateApproved]
		approvesDenied := c.Type == certificatesv1.CertificateApproved && seen[certificatesv1.CertificateDenied]
		if deniesApproved || approvesDenied {
			errs = append(errs, field.Invalid(itemAt.Child("type"), c.Type, "Approved and Denied conditions are mutually exclusive"))
		}
		if seen[c.Type] {
			errs = append(errs, field.Duplicate(itemAt.Child("type"), c.Type))
		}
		seen[c.Type] = true
	}
	return errs
}

// validateApproval refuses to revoke a decision.
func validateApproval(r, old *certificatesv1.CertificateSigningRequest) field.ErrorList {
	var errs field.ErrorList
	for _, was := range old.Status.Conditions {
		if !decision(was.Type) && was.Type != certificatesv1.CertificateFailed {
			continue
		}
		if conditionOf(r, was.Type) == nil {
			errs = append(errs, field.Forbidden(field.NewPath("status", "conditions"),
				fmt.Sprintf("updates may not remove a condition of type %q", was.Type)))
		}
	}
	return errs
}
