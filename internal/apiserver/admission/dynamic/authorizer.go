package dynamic

import (
	"context"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// permissions implements the authorizer variable of CEL expressions.
type permissions struct{ authz *authz.Authorizer }

// Authorize implements authorizer.UnconditionalAuthorizer.
func (p permissions) Authorize(_ context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	asked := authz.Attributes{User: userOf(a.GetUser()), Verb: a.GetVerb(), Path: a.GetPath()}
	if a.IsResourceRequest() {
		asked.Path = ""
		asked.Target = api.Target{
			Group: a.GetAPIGroup(), Version: a.GetAPIVersion(), Resource: a.GetResource(), Subresource: a.GetSubresource(),
			Namespace: a.GetNamespace(), Name: a.GetName(),
		}
	}
	err := p.authz.Authorize(asked)
	switch {
	case err == nil:
		return authorizer.DecisionAllow, "", nil
	case apierr.KindOf(err) == apierr.ErrForbidden:
		return authorizer.DecisionNoOpinion, "", nil
	}
	return authorizer.DecisionNoOpinion, "", err
}

func userOf(u user.Info) api.User {
	return api.User{Name: u.GetName(), UID: u.GetUID(), Groups: u.GetGroups(), Extra: u.GetExtra()}
}
