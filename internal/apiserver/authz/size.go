package authz

import (
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// MaxWithoutRole bounds the URL or the gRPC message of a user without a role, in bytes. Selectors and manifests are parsed before they
// can be authorized, and even a refusal takes many times the size of what it quotes.
const MaxWithoutRole = 16 << 10

// ErrNoRole refuses a request above MaxWithoutRole.
var ErrNoRole = apierr.New(apierr.ErrForbidden, "a user without a role may send %d bytes; ask an administrator for a role", MaxWithoutRole)

const maxSelfReview = 8 << 10

// CheckSize limits the encoded size of the objects that every pod may create. Decoding takes up to 300 times that size.
func CheckSize(t api.Target, size int) error {
	isReview := t.Group == "authentication.k8s.io" || t.Group == "authorization.k8s.io"
	if isReview && strings.HasPrefix(t.Resource, "selfsubject") && size > maxSelfReview {
		return apierr.TooLarge("limit is %d", maxSelfReview)
	}
	return nil
}
