package authz

import (
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

// MaxWithoutRole bounds the URL, the media types or the gRPC message of a user without a role, in bytes. They are parsed before the
// request can be authorized, which takes up to 500 times their size, and thousands of watches can begin at once.
const MaxWithoutRole = 1 << 10

// ErrNoRole refuses a request above MaxWithoutRole.
var ErrNoRole = apierr.New(apierr.ErrForbidden, "a user without a role may send %d bytes; ask an administrator for a role", MaxWithoutRole)

const maxSelfReview = 2 << 10

// CheckSize limits the encoded size of the objects that every pod may create. Decoding takes up to 300 times that size.
func CheckSize(t api.Target, size int) error {
	if isSelfReview(t) && size > maxSelfReview {
		return apierr.TooLarge("limit is %d", maxSelfReview)
	}
	return nil
}

// CheckYAML refuses aliases in the objects that every pod may create. Aliases would multiply the size that CheckSize allows.
func CheckYAML(t api.Target, text []byte) error {
	if isSelfReview(t) && safeyaml.MayHaveAliases(text) {
		return apierr.BadRequest("a user's review of itself must not have YAML aliases; send it as JSON")
	}
	return nil
}

func isSelfReview(t api.Target) bool {
	isReview := t.Group == "authentication.k8s.io" || t.Group == "authorization.k8s.io"
	return isReview && strings.HasPrefix(t.Resource, "selfsubject")
}
