package certificates

import (
	"slices"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api"
)

// CertificateSigningRequest returns the definition of the kind. Its spec is
// immutable. On create, internal/apiserver/admission sets the fields that identify the
// requester.
func CertificateSigningRequest() *api.Kind {
	spec := certificatesv1.CertificateSigningRequestSpec{}.SwaggerDoc()
	verbs := []string{"get", "patch", "update"}
	type request = *certificatesv1.CertificateSigningRequest
	return &api.Kind{
		Group: certificatesv1.GroupName, Version: "v1", Kind: "CertificateSigningRequest",
		Resource: "certificatesigningrequests", Singular: "certificatesigningrequest",
		ShortNames: []string{"csr"},
		Verbs:      api.AllVerbs(),
		Subresources: []api.Subresource{
			{Name: "approval", Verbs: verbs, ValidateUpdate: api.CheckPair(validateApproval), OnUpdate: api.OnPair(func(r, old request) {
				r.Spec = *old.Spec.DeepCopy()
				r.Status.Certificate = slices.Clone(old.Status.Certificate)
				stamp(r, old)
			})},
			{Name: "status", Verbs: verbs},
		},
		New:       func() api.Object { return &certificatesv1.CertificateSigningRequest{} },
		ValidName: api.PathSegmentName,
		OnCreate: api.On(func(r request) {
			r.Status = certificatesv1.CertificateSigningRequestStatus{}
		}),
		OnUpdate: api.OnPair(func(r, old request) {
			r.Spec = *old.Spec.DeepCopy()
			r.Status = *old.Status.DeepCopy()
		}),
		OnStatus: api.OnPair(func(r, old request) {
			r.Spec = *old.Spec.DeepCopy()
			keepDecisions(r, old)
			stamp(r, old)
		}),
		Validate:       api.Check(validateRequest),
		ValidateStatus: api.CheckPair(validateStatus),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.AgeColumn(),
			api.TextColumn("SignerName", spec["signerName"]),
			api.TextColumn("Requestor", spec["username"]),
			api.TextColumn("RequestedDuration", spec["expirationSeconds"]),
			api.TextColumn("Condition", certificatesv1.CertificateSigningRequestStatus{}.SwaggerDoc()["conditions"]),
		},
		Cells: api.Row(func(r request, now time.Time) []any {
			signer := api.CellNone
			lasts := api.CellNone
			if r.Spec.SignerName != "" {
				signer = r.Spec.SignerName
			}
			if s := r.Spec.ExpirationSeconds; s != nil {
				lasts = duration.HumanDuration(time.Duration(*s) * time.Second)
			}
			return []any{r.Name, api.Age(r.CreationTimestamp, now), signer, r.Spec.Username, lasts, state(&r.Status)}
		}),
		FieldNames: []string{"spec.signerName"},
		Fields: api.Of(func(r request) map[string]string {
			return map[string]string{"spec.signerName": r.Spec.SignerName}
		}),
	}
}

type condition = certificatesv1.CertificateSigningRequestCondition

func decision(t certificatesv1.RequestConditionType) bool {
	return t == certificatesv1.CertificateApproved || t == certificatesv1.CertificateDenied
}

// keepDecisions restores the contents of the conditions that may only be written through /approval. Validation refuses
// to add or remove such a condition.
func keepDecisions(r, old *certificatesv1.CertificateSigningRequest) {
	for i, c := range r.Status.Conditions {
		if was := conditionOf(old, c.Type); was != nil && decision(c.Type) {
			r.Status.Conditions[i] = *was
		}
	}
}

// conditionOf returns a request's condition of a type, or nil.
func conditionOf(r *certificatesv1.CertificateSigningRequest, t certificatesv1.RequestConditionType) *condition {
	if i := slices.IndexFunc(r.Status.Conditions, func(c condition) bool { return c.Type == t }); i >= 0 {
		return &r.Status.Conditions[i]
	}
	return nil
}

// stamp sets the missing times of new and changed conditions.
func stamp(r, old *certificatesv1.CertificateSigningRequest) {
	now := metav1.Time{Time: time.Now().Truncate(time.Second)}
	for i := range r.Status.Conditions {
		c := &r.Status.Conditions[i]
		was := conditionOf(old, c.Type)
		if c.LastUpdateTime.IsZero() {
			c.LastUpdateTime = now
		}
		switch {
		case !c.LastTransitionTime.IsZero():
		case was != nil && was.Status == c.Status && !was.LastTransitionTime.IsZero():
			c.LastTransitionTime = was.LastTransitionTime
		default:
			c.LastTransitionTime = now
		}
	}
}

// state returns the text in kubectl's Condition column.
func state(s *certificatesv1.CertificateSigningRequestStatus) string {
	has := func(t certificatesv1.RequestConditionType) bool {
		return slices.ContainsFunc(s.Conditions, func(c certificatesv1.CertificateSigningRequestCondition) bool { return c.Type == t })
	}
	out := "Pending"
	switch {
	case has(certificatesv1.CertificateDenied):
		out = "Denied"
	case has(certificatesv1.CertificateApproved):
		out = "Approved"
	}
	if has(certificatesv1.CertificateFailed) {
		out += ",Failed"
	}
	if len(s.Certificate) > 0 {
		out += ",Issued"
	}
	return out
}
