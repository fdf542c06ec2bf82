package authentication

import (
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
)

func TestAudiencesAreLimited(t *testing.T) {
	half := strings.Repeat("x", maxAudiences/2)
	for last, wantErrors := range map[string]int{half: 0, half + "x": 1} {
		spec := authenticationv1.TokenRequestSpec{Audiences: []string{half, last}, ExpirationSeconds: new(int64(3600))}
		if errs := ValidateTokenRequest(&authenticationv1.TokenRequest{Spec: spec}); len(errs) != wantErrors {
			t.Errorf("%d bytes: got %v, want %d errors", len(half+last), errs, wantErrors)
		}
	}
}
