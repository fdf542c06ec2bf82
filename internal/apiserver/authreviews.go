package apiserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// reviewServer answers questions about authentication and authorization.
type reviewServer struct {
	authz  *authz.Authorizer
	tokens *authn.Accounts // may be nil
	now    func() time.Time
}

// authReviews returns the handlers of TokenReview, SubjectAccessReview and their
// variants, which the server answers without storing them.
func (s *reviewServer) authReviews() map[string]Computed {
	ask := func(f func(ctx context.Context, u api.User, obj api.Object) (api.Object, error)) Computed {
		return Computed{Create: func(ctx context.Context, u api.User, _ api.Target, obj api.Object,
			_ api.WriteOptions,
		) (api.Object, error) {
			return f(ctx, u, obj)
		}}
	}
	return map[string]Computed{
		"tokenreviews.authentication.k8s.io":             ask(s.tokenReview),
		"selfsubjectreviews.authentication.k8s.io":       ask(s.whoAmI),
		"subjectaccessreviews.authorization.k8s.io":      ask(s.accessReview),
		"localsubjectaccessreviews.authorization.k8s.io": ask(s.accessReview),
		"selfsubjectaccessreviews.authorization.k8s.io":  ask(s.accessReview),
		"selfsubjectrulesreviews.authorization.k8s.io":   ask(s.rulesReview),
	}
}

// tokenReview authenticates the token in a TokenReview.
func (s *reviewServer) tokenReview(ctx context.Context, _ api.User, obj api.Object) (api.Object, error) {
	r := obj.(*authenticationv1.TokenReview)
	if r.Spec.Token == "" {
		return nil, apierr.BadRequest("token is required for TokenReview in authentication")
	}
	if s.tokens == nil {
		return nil, apierr.BadRequest("TokenReviews are not supported by this server: it has no keys for service account tokens")
	}
	r.Status = authenticationv1.TokenReviewStatus{}
	u, audiences, err := s.tokens.Review(ctx, r.Spec.Token, r.Spec.Audiences)
	switch {
	case errors.Is(err, apierr.ErrUnavailable), errors.Is(err, apierr.ErrTimeout):
		return nil, err
	case err != nil:
		r.Status.Error = "[invalid bearer token, " + err.Error() + "]"
		return r, nil //nolint:nilerr // the review reports it
	}
	r.Status.Authenticated = true
	r.Status.User = userInfo(authn.Known(u))
	r.Status.Audiences = audiences
	return r, nil
}

func userInfo(u api.User) authenticationv1.UserInfo {
	info := authenticationv1.UserInfo{Username: u.Name, UID: u.UID, Groups: u.Groups}
	for k, v := range u.Extra {
		if info.Extra == nil {
			info.Extra = map[string]authenticationv1.ExtraValue{}
		}
		info.Extra[k] = v
	}
	return info
}

// whoAmI answers a SelfSubjectReview with the caller's identity.
func (s *reviewServer) whoAmI(_ context.Context, u api.User, obj api.Object) (api.Object, error) {
	r := obj.(*authenticationv1.SelfSubjectReview)
	r.CreationTimestamp = timestamp(s.now())
	r.Status.UserInfo = userInfo(u)
	return r, nil
}

// accessReview answers whether a user may perform an action.
func (s *reviewServer) accessReview(_ context.Context, u api.User, obj api.Object) (api.Object, error) {
	var spec authorizationv1.SubjectAccessReviewSpec
	var status *authorizationv1.SubjectAccessReviewStatus
	switch r := obj.(type) {
	case *authorizationv1.SubjectAccessReview:
		spec = r.Spec
		status = &r.Status
	case *authorizationv1.LocalSubjectAccessReview:
		spec = r.Spec
		status = &r.Status
	case *authorizationv1.SelfSubjectAccessReview:
		spec.ResourceAttributes = r.Spec.ResourceAttributes
		spec.NonResourceAttributes = r.Spec.NonResourceAttributes
		status = &r.Status
		spec.User = u.Name
		spec.UID = u.UID
		spec.Groups = u.Groups
	}
	a := authz.Attributes{User: api.User{Name: spec.User, UID: spec.UID, Groups: spec.Groups}}
	if on := spec.ResourceAttributes; on != nil {
		a.Verb = on.Verb
		a.Target = api.Target{Group: on.Group, Version: on.Version, Resource: on.Resource, Subresource: on.Subresource,
			Namespace: on.Namespace, Name: on.Name}
	} else {
		a.Verb = spec.NonResourceAttributes.Verb
		a.Path = spec.NonResourceAttributes.Path
		a.Path = cmp.Or(a.Path, "/")
	}
	*status = authorizationv1.SubjectAccessReviewStatus{}
	status.Allowed, status.Reason = s.authz.Decide(a)
	return obj, nil
}

// rulesReview lists what the caller may do in a namespace.
func (s *reviewServer) rulesReview(_ context.Context, u api.User, obj api.Object) (api.Object, error) {
	r := obj.(*authorizationv1.SelfSubjectRulesReview)
	if r.Spec.Namespace == "" {
		return nil, apierr.BadRequest("no namespace on request")
	}
	rules, err := s.authz.Rules(u, r.Spec.Namespace)
	r.Status = authorizationv1.SubjectRulesReviewStatus{
		ResourceRules: []authorizationv1.ResourceRule{}, NonResourceRules: []authorizationv1.NonResourceRule{},
	}
	listed := map[string]bool{}
	for _, rule := range rules {
		if text := fmt.Sprintf("%#v", rule); !listed[text] {
			listed[text] = true
			addRule(&r.Status, rule)
		}
	}
	if err != nil {
		r.Status.Incomplete = true
		r.Status.EvaluationError = strings.ReplaceAll(err.Error(), "\n", ", ")
	}
	if _, ok := authz.NodeName(u); ok {
		r.Status.Incomplete = true
		r.Status.EvaluationError = "node authorizer does not support user rule resolution"
	}
	return r, nil
}

func addRule(to *authorizationv1.SubjectRulesReviewStatus, r rbacv1.PolicyRule) {
	if len(r.Resources) > 0 {
		to.ResourceRules = append(to.ResourceRules, authorizationv1.ResourceRule{
			Verbs: r.Verbs, APIGroups: r.APIGroups, Resources: r.Resources, ResourceNames: r.ResourceNames,
		})
	}
	if len(r.NonResourceURLs) > 0 {
		to.NonResourceRules = append(to.NonResourceRules,
			authorizationv1.NonResourceRule{Verbs: r.Verbs, NonResourceURLs: r.NonResourceURLs})
	}
}
