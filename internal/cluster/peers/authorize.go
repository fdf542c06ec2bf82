package peers

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
)

// OnlyMembers returns the authentication check of the Raft service, which accepts only
// members.
func OnlyMembers(v *pki.Verifier) func(context.Context) error {
	return func(ctx context.Context) error {
		p, err := v.FromContext(ctx)
		if err != nil {
			return apierr.New(apierr.ErrUnauthorized, "%w", err)
		}
		if p.Role == pki.NoRole {
			return apierr.Unauthorized("Unauthorized: the Raft service needs a member's certificate")
		}
		if p.Role != pki.Member {
			return apierr.Forbidden("", "", errors.New("only members of the cluster may call the Raft service"))
		}
		return nil
	}
}
