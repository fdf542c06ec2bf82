// Package authentication defines the kinds for reviewing identities. They are
// not stored.
package authentication

import (
	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
)

// TokenReview returns the definition of the kind that authenticates a token.
func TokenReview() *api.Kind {
	return &api.Kind{
		Group: authenticationv1.GroupName, Version: "v1", Kind: "TokenReview",
		Resource: "tokenreviews", Singular: "tokenreview",
		Verbs: []string{"create"}, Computed: true,
		New: func() api.Object { return &authenticationv1.TokenReview{} },
	}
}

// SelfSubjectReview returns the definition of the kind that returns the caller's
// identity.
func SelfSubjectReview() *api.Kind {
	return &api.Kind{
		Group: authenticationv1.GroupName, Version: "v1", Kind: "SelfSubjectReview",
		Resource: "selfsubjectreviews", Singular: "selfsubjectreview",
		Verbs: []string{"create"}, Computed: true,
		New: func() api.Object { return &authenticationv1.SelfSubjectReview{} },
	}
}

// The default, minimum and maximum lifetime of a token, in seconds.
const (
	defaultSeconds = 60 * 60
	minSeconds     = 10 * 60
	maxSeconds     = 1 << 32
)

// DefaultTokenRequest sets the defaults of a TokenRequest.
func DefaultTokenRequest(r *authenticationv1.TokenRequest) {
	api.SetDefault(&r.Spec.ExpirationSeconds, int64(defaultSeconds))
}

// maxAudiences limits all audiences of a token, in bytes. The token can be eight times as long, and must fit into a request's header.
const maxAudiences = 4 << 10

// ValidateTokenRequest validates a defaulted TokenRequest.
func ValidateTokenRequest(r *authenticationv1.TokenRequest) field.ErrorList {
	var errs field.ErrorList
	spec := field.NewPath("spec")
	seconds := *r.Spec.ExpirationSeconds
	if path := spec.Child("expirationSeconds"); seconds < minSeconds {
		errs = append(errs, field.Invalid(path, seconds, "may not specify a duration less than 10 minutes"))
	} else if seconds > maxSeconds {
		errs = append(errs, field.Invalid(path, seconds, "may not specify a duration larger than 2^32 seconds"))
	}
	bytes := 0
	for i, a := range r.Spec.Audiences {
		bytes += len(a)
		if a == "" {
			errs = append(errs, field.Invalid(spec.Child("audiences").Index(i), a, "must not be empty"))
		}
	}
	if bytes > maxAudiences {
		errs = append(errs, field.TooLong(spec.Child("audiences"), nil, maxAudiences))
	}
	return errs
}
