package kubeapi

import (
	"context"
	"errors"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	masters    = "system:masters"
	monitoring = "system:monitoring"
)

// access authorizes and admits the requests that do not pass through api.Resources, which checks its own.
// Its fields are those of Config.
type access struct {
	authorize     func(u api.User, t api.Target, verb string) error
	authorizePath func(u api.User, verb, path string) error
	connect       func(ctx context.Context, u api.User, t api.Target, options runtime.Object) error
}

// mayPath authorizes a request for a non-resource path.
func (a *access) mayPath(c *call, p string) error {
	verb := strings.ToLower(c.r.Method)
	if a.authorizePath != nil {
		return a.authorizePath(c.user, verb, p)
	}
	root, _, _ := strings.Cut(p[1:], "/")
	switch {
	case slices.Contains([]string{"healthz", "livez", "readyz", "version"}, root), c.user.Has(masters):
		return nil
	case root == "metrics" && c.user.Has(monitoring):
		return nil
	case root != "metrics" && !c.path.routes && c.user.Has(authn.Authenticated):
		return nil
	}
	return apierr.New(apierr.ErrForbidden, "forbidden: User %q cannot %s path %q", c.user.Name, verb, p)
}

// mayStream authorizes a stream.
func (a *access) mayStream(c *call, verb string) error {
	if a.authorize != nil {
		return a.authorize(c.user, c.path.Target, verb)
	}
	if c.user.Has(masters) {
		return nil
	}
	return apierr.Forbidden("pods", c.path.Name, errors.New("streams are for "+masters+" only"))
}

// review runs admission webhooks and policies for an authorized stream.
func (a *access) review(c *call, options runtime.Object) error {
	if a.connect == nil {
		return nil
	}
	return a.connect(c.r.Context(), c.user, c.path.Target, options)
}
