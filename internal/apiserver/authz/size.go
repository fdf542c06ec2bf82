package authz

import (
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const maxSelfReview = 8 << 10

// CheckSize limits the encoded size of the objects that every pod may create. Decoding takes up to 300 times that size.
func CheckSize(t api.Target, size int) error {
	isReview := t.Group == "authentication.k8s.io" || t.Group == "authorization.k8s.io"
	if isReview && strings.HasPrefix(t.Resource, "selfsubject") && size > maxSelfReview {
		return apierr.TooLarge("limit is %d", maxSelfReview)
	}
	return nil
}
