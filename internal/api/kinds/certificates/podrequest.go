package certificates

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"net/mail"
	"slices"
	"strings"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/certparse"
)

const (
	maxUID   = 128
	maxStub  = 10 << 10
	maxChain = 100 << 10
	// maxSkew limits the distance between the beginning of a certificate and the time at which it is issued.
	maxSkew = 5 * time.Minute
	// refreshMargin is the least distance of beginRefreshAt from both ends of a certificate's lifetime.
	refreshMargin = 10 * time.Minute
)

type podRequest = certificatesv1.PodCertificateRequest

// PodCertificateRequest returns the definition of the kind. Its spec is immutable, and its status is written once.
func PodCertificateRequest() *api.Kind {
	doc := certificatesv1.PodCertificateRequestSpec{}.SwaggerDoc()
	k := api.WithStatus(&api.Kind{
		Group: certificatesv1.GroupName, Version: "v1", Kind: "PodCertificateRequest",
		Resource: "podcertificaterequests", Singular: "podcertificaterequest",
		Namespaced: true, NeedsRevision: true, StatusKeepsMeta: true,
		Verbs:          api.AllVerbs(),
		New:            func() api.Object { return &podRequest{} },
		Default:        api.On(func(r *podRequest) { api.SetDefault(&r.Spec.MaxExpirationSeconds, 24*60*60) }),
		ValidateCreate: api.Check(validatePodRequest),
		ValidateUpdate: api.CheckPair(func(r, old *podRequest) field.ErrorList {
			return validation.ValidateImmutableField(r.Spec, old.Spec, field.NewPath("spec"))
		}),
		ValidateStatus: api.CheckPair(validateAnswer),
		Columns: append([]metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("PodName", doc["podName"]),
			api.TextColumn("ServiceAccountName", doc["serviceAccountName"]),
			api.TextColumn("NodeName", doc["nodeName"]),
			api.TextColumn("SignerName", doc["signerName"]),
			api.TextColumn("State", "Pending, or the signer's answer: Issued, Denied or Failed."),
		}, api.Wide(api.TextColumn("UnverifiedUserAnnotations", doc["unverifiedUserAnnotations"]))...),
		Cells: api.Row(func(r *podRequest, _ time.Time) []any {
			s := &r.Spec
			state := "Pending"
			for _, c := range r.Status.Conditions {
				state = c.Type
			}
			return []any{r.Name, s.PodName, s.ServiceAccountName, string(s.NodeName), s.SignerName, state,
				labels.FormatLabels(s.UnverifiedUserAnnotations)}
		}),
		FieldNames: []string{"spec.signerName", "spec.podName", "spec.nodeName"},
		Fields: api.Of(func(r *podRequest) map[string]string {
			s := &r.Spec
			return map[string]string{"spec.signerName": s.SignerName, "spec.podName": s.PodName, "spec.nodeName": string(s.NodeName)}
		}),
	}, func(r *podRequest) *certificatesv1.PodCertificateRequestSpec { return &r.Spec },
		func(r *podRequest) *certificatesv1.PodCertificateRequestStatus { return &r.Status })
	k.SpecOf = nil
	return k
}

func validatePodRequest(r *podRequest) field.ErrorList {
	s := &r.Spec
	at := field.NewPath("spec")
	errs := append(podspec.ValidateSignerName(s.SignerName, at.Child("signerName")),
		podspec.ValidateUserAnnotations(s.UnverifiedUserAnnotations, at.Child("unverifiedUserAnnotations"))...)
	for _, f := range []struct{ field, name, uid string }{
		{"pod", s.PodName, string(s.PodUID)},
		{"serviceAccount", s.ServiceAccountName, string(s.ServiceAccountUID)},
		{"node", string(s.NodeName), string(s.NodeUID)},
	} {
		errs = append(errs, api.Invalid(at.Child(f.field+"Name"), f.name, validation.NameIsDNSSubdomain(f.name, false))...)
		if f.uid == "" {
			errs = append(errs, field.Invalid(at.Child(f.field+"UID"), "", "must not be empty"))
		} else if len(f.uid) > maxUID {
			errs = append(errs, field.TooLong(at.Child(f.field+"UID"), "", maxUID))
		}
	}
	if least, most := podspec.CertificateSeconds(s.SignerName); *s.MaxExpirationSeconds < least || *s.MaxExpirationSeconds > most {
		errs = append(errs, field.Invalid(at.Child("maxExpirationSeconds"), *s.MaxExpirationSeconds,
			fmt.Sprintf("must be between %d and %d", least, most)))
	}
	return append(errs, validateStub(s.StubPKCS10Request, at)...)
}

// validateStub checks that the requester has a supported private key.
func validateStub(der []byte, spec *field.Path) field.ErrorList {
	at := spec.Child("stubPKCS10Request")
	if len(der) == 0 {
		return invalid(spec, "stubPKCS10Request must be set")
	} else if len(der) > maxStub {
		return field.ErrorList{field.TooLong(at, "", maxStub)}
	}
	stub, err := certparse.Request(der)
	if err != nil {
		return invalid(at, "must be a PKCS #10 request in DER format: %v", err)
	}
	supported := false
	switch key := stub.PublicKey.(type) {
	case ed25519.PublicKey:
		supported = true
	case *ecdsa.PublicKey:
		supported = key.Params().BitSize >= 256
	case *rsa.PublicKey:
		supported = key.Size()*8 == 3072 || key.Size()*8 == 4096
	}
	if !supported {
		return invalid(at, "the key must be Ed25519, ECDSA with P-256, P-384 or P-521, or RSA with 3072 or 4096 bits")
	}
	if err := stub.CheckSignature(); err != nil {
		return invalid(at, "must be signed with its key: %v", err)
	}
	return nil
}

// validateAnswer checks the status that a signer writes.
func validateAnswer(r, old *podRequest) field.ErrorList {
	const issued = certificatesv1.PodCertificateRequestConditionTypeIssued
	at := field.NewPath("status")
	conditions := r.Status.Conditions
	errs := metavalidation.ValidateConditions(conditions, at.Child("conditions"))
	for i, c := range conditions {
		conditionAt := at.Child("conditions").Index(i)
		if unknown := api.OneOf(conditionAt.Child("type"), c.Type, issued, certificatesv1.PodCertificateRequestConditionTypeDenied,
			certificatesv1.PodCertificateRequestConditionTypeFailed); unknown != nil {
			errs = append(errs, unknown...)
			continue
		}
		errs = append(errs, api.OneOf(conditionAt.Child("status"), c.Status, metav1.ConditionTrue)...)
		if i > 0 {
			errs = append(errs, field.Invalid(conditionAt.Child("type"), c.Type, "a request has only one of Issued, Denied and Failed"))
		}
	}
	switch {
	case len(errs) > 0 || equality.Semantic.DeepEqual(r.Status, old.Status):
		return errs
	case len(old.Status.Conditions) > 0:
		return invalid(at, "is immutable once the request has been answered")
	case len(conditions) > 0 && conditions[0].Type == issued:
		return validateIssued(r, at)
	case !equality.Semantic.DeepEqual(r.Status, certificatesv1.PodCertificateRequestStatus{Conditions: conditions}):
		return invalid(at, "may have a certificate and times only with the condition Issued")
	}
	return nil
}

func validateIssued(r *podRequest, at *field.Path) field.ErrorList {
	s := &r.Status
	chain := at.Child("certificateChain")
	if len(s.CertificateChain) > maxChain {
		return field.ErrorList{field.TooLong(chain, "", maxChain)}
	}
	leaf, err := leafOf(r)
	if err != nil {
		return invalid(chain, "%v", err)
	}
	var errs field.ErrorList
	for i, t := range []*metav1.Time{s.NotBefore, s.NotAfter, s.BeginRefreshAt} {
		if t == nil {
			errs = append(errs, field.Required(at.Child([]string{"notBefore", "notAfter", "beginRefreshAt"}[i]), ""))
		}
	}
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	most := time.Duration(*r.Spec.MaxExpirationSeconds) * time.Second
	switch {
	case len(errs) > 0:
		return errs
	case !s.NotBefore.Time.Equal(leaf.NotBefore):
		return invalid(at.Child("notBefore"), "must be the beginning of the first certificate")
	case time.Since(leaf.NotBefore).Abs() >= maxSkew:
		return invalid(at.Child("notBefore"), "must be within %v of the API server's time; check the clocks", maxSkew)
	case !s.NotAfter.Time.Equal(leaf.NotAfter):
		return invalid(at.Child("notAfter"), "must be the end of the first certificate")
	case lifetime < time.Hour || lifetime > most:
		return invalid(chain, "the first certificate lasts %v; it must last between an hour and spec.maxExpirationSeconds", lifetime)
	case s.BeginRefreshAt.Sub(leaf.NotBefore) < refreshMargin || leaf.NotAfter.Sub(s.BeginRefreshAt.Time) < refreshMargin:
		return invalid(at.Child("beginRefreshAt"), "must be at least %v after notBefore and before notAfter", refreshMargin)
	}
	return nil
}

// leafOf returns the first certificate of a request's chain, if the chain is well formed and for the requested key.
func leafOf(r *podRequest) (*x509.Certificate, error) {
	var leaf *x509.Certificate
	for i, block := range pemBlocks(r.Status.CertificateChain) {
		c, err := certificate(block)
		if err != nil {
			return nil, fmt.Errorf("block %d: %w", i, err)
		}
		leaf = cmp.Or(leaf, c)
	}
	if leaf == nil {
		return nil, errors.New("must contain a certificate in PEM format")
	}
	for _, name := range leaf.DNSNames {
		if slices.Contains(strings.Split(name, "."), "") {
			return nil, fmt.Errorf("the DNS name %q has an empty label", name)
		}
	}
	for _, address := range leaf.EmailAddresses {
		if _, err := mail.ParseAddress(address); err != nil {
			return nil, fmt.Errorf("the email address %q: %w", address, err)
		}
	}
	stub, err := certparse.Request(r.Spec.StubPKCS10Request)
	if err != nil {
		return nil, fmt.Errorf("read spec.stubPKCS10Request: %w", err)
	}
	if key, ok := stub.PublicKey.(interface{ Equal(crypto.PublicKey) bool }); !ok || !key.Equal(leaf.PublicKey) {
		return nil, errors.New("the first certificate is not for the key in spec.stubPKCS10Request")
	}
	return leaf, nil
}
