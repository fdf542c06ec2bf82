package certificates

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/certparse"
)

const maxBundle = 1 << 20

// ClusterTrustBundle returns the definition of the kind.
func ClusterTrustBundle() *api.Kind {
	type bundle = *certificatesv1.ClusterTrustBundle
	return &api.Kind{
		Group: certificatesv1.GroupName, Version: "v1", Kind: "ClusterTrustBundle",
		Resource: "clustertrustbundles", Singular: "clustertrustbundle",
		Verbs:         api.AllVerbs(),
		NeedsRevision: true,
		New:           func() api.Object { return &certificatesv1.ClusterTrustBundle{} },
		ValidName:     api.PathSegmentName, // the remaining rules depend on the signer
		Validate:      api.Check(validateBundle),
		ValidateUpdate: api.CheckPair(func(b, old bundle) field.ErrorList {
			errs := validation.ValidateImmutableField(b.Spec.SignerName, old.Spec.SignerName, field.NewPath("spec", "signerName"))
			if b.Spec.TrustBundle == old.Spec.TrustBundle { // a later, stricter parser must not block the removal of a finalizer
				return errs
			}
			return append(errs, validateAnchors(b)...)
		}),
		ValidateCreate: api.Check(validateAnchors),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(), api.TextColumn("SignerName", certificatesv1.ClusterTrustBundleSpec{}.SwaggerDoc()["signerName"]),
		},
		Cells:      api.Row(func(b bundle, _ time.Time) []any { return []any{b.Name, cmp.Or(b.Spec.SignerName, api.CellNone)} }),
		FieldNames: []string{"spec.signerName"},
		Fields:     api.Of(func(b bundle) map[string]string { return map[string]string{"spec.signerName": b.Spec.SignerName} }),
	}
}

func validateBundle(b *certificatesv1.ClusterTrustBundle) (errs field.ErrorList) {
	signer := b.Spec.SignerName
	meta := field.NewPath("metadata")
	if b.GenerateName != "" {
		errs = api.Invalid(meta.Child("generateName"), b.GenerateName, podspec.CheckBundleName(signer, b.GenerateName, true))
	}
	if b.Name != "" {
		errs = append(errs, api.Invalid(meta.Child("name"), b.Name, podspec.CheckBundleName(signer, b.Name, false))...)
	}
	if signer != "" {
		errs = append(errs, podspec.ValidateSignerName(signer, field.NewPath("spec", "signerName"))...)
	}
	return errs
}

// validateAnchors requires distinct certificates of CAs, at least one.
func validateAnchors(b *certificatesv1.ClusterTrustBundle) field.ErrorList {
	at := field.NewPath("spec", "trustBundle")
	if len(b.Spec.TrustBundle) > maxBundle {
		return field.ErrorList{field.TooLong(at, "", maxBundle)}
	}
	blocks := pemBlocks(b.Spec.TrustBundle)
	seen := map[string]bool{}
	if len(blocks) == 0 {
		return invalid(at, "must contain a CA's certificate in PEM format")
	}
	for i, block := range blocks {
		switch c, err := certificate(block); {
		case err != nil:
			return invalid(at, "block %d: %v", i, err)
		case len(block.Headers) > 0:
			return invalid(at, "block %d must not have PEM headers", i)
		case !c.IsCA || !c.BasicConstraintsValid:
			return invalid(at, "block %d is not the certificate of a CA", i)
		case seen[string(block.Bytes)]:
			return invalid(at, "block %d repeats an earlier certificate", i)
		}
		seen[string(block.Bytes)] = true
	}
	return nil
}

// invalid returns an error without the field's value.
func invalid(at *field.Path, format string, args ...any) field.ErrorList {
	return field.ErrorList{field.Invalid(at, field.OmitValueType{}, fmt.Sprintf(format, args...))}
}

func pemBlocks(text string) (all []*pem.Block) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block)
	}
	return all
}

func certificate(block *pem.Block) (*x509.Certificate, error) {
	if block.Type != "CERTIFICATE" {
		return nil, fmt.Errorf("has the type %q instead of CERTIFICATE", block.Type)
	}
	return certparse.Certificate(block.Bytes)
}
