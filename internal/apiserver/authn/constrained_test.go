package authn_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// TestConstrainedImpersonation lets the service account of a pod on n1 list pods as others.
func TestConstrainedImpersonation(t *testing.T) {
	const refused = "refused"
	for _, c := range []struct {
		mode, grants string // the grants of impersonate:MODE, as RESOURCE/NAME
		user, group  string
		want         string // the groups
	}{
		{"user-info", "users/ann groups/dev", "ann", "dev", "dev system:authenticated"},
		{"user-info", "users/ann", "ann", "dev", refused},
		{"user-info", "groups/dev", "ann", "dev", refused},
		{"user-info", "users/ann groups/system:masters", "ann", "system:masters", refused},
		{"user-info", "users/ann groups/system:wherry:members", "ann", "system:wherry:members", refused},
		{"user-info", "users/system:node:n1 groups/system:nodes", "system:node:n1", "system:nodes", refused},
		{"user-info", "serviceaccounts/b", "system:serviceaccount:a:b", "", refused},
		{"serviceaccount", "serviceaccounts/b", "system:serviceaccount:a:b", "",
			"system:serviceaccounts system:serviceaccounts:a system:authenticated"},
		{"serviceaccount", "serviceaccounts/b groups/dev", "system:serviceaccount:a:b", "dev", refused},
		{"arbitrary-node", "nodes/n2", "system:node:n2", "", "system:nodes system:authenticated"},
		{"arbitrary-node", "nodes/n2", "system:node:n3", "", refused},
		{"arbitrary-node", "nodes/n2", "system:node:n2", "dev", refused},
		{"associated-node", "nodes/*", "system:node:n1", "", "system:nodes system:authenticated"},
		{"associated-node", "nodes/* nodes/n2", "system:node:n2", "", refused},
	} {
		a := authn.New(authn.Config{
			Token: func(context.Context, string) (api.User, error) {
				extra := map[string][]string{"authentication.kubernetes.io/node-name": {"n1"}}
				return api.User{Name: "system:serviceaccount:a:agent", Extra: extra}, nil
			},
			Authorize: func(_ api.User, t api.Target, verb string) error {
				granted := t.Group == "authentication.k8s.io" && slices.Contains(strings.Fields(c.grants), t.Resource+"/"+t.Name)
				if verb == "impersonate:"+c.mode && granted || verb == "impersonate-on:"+c.mode+":list" && t.Resource == "pods" {
					return nil
				}
				return apierr.Forbidden(t.Resource, t.Name, errors.New("no"))
			},
			AuthorizePath: func(api.User, string, string) error { return apierr.ErrForbidden },
		})
		groups := func(ctx context.Context) string {
			r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
			r.Header = http.Header{"Authorization": {"Bearer x"}, "Impersonate-User": {c.user}}
			r.Header["Impersonate-Group"] = strings.Fields(c.group)
			u, err := a.Request(r)
			if errors.Is(err, apierr.ErrForbidden) {
				return refused
			} else if err != nil || u.Name != c.user || u.By == nil {
				return fmt.Sprint(u, err)
			}
			return strings.Join(u.Groups, " ")
		}
		pods := api.Target{Version: "v1", Resource: "pods"}
		if got := groups(authn.WithAction(t.Context(), authn.Action{Verb: "list", Target: pods})); got != c.want {
			t.Errorf("%+v: groups %s, want %s", c, got, c.want)
		}
		if got := groups(authn.WithAction(t.Context(), authn.Action{Verb: "delete", Target: pods})); got != refused {
			t.Errorf("%+v, for another verb: %s", c, got)
		}
		if got := groups(t.Context()); got != refused {
			t.Errorf("%+v, without an action: %s", c, got)
		}
	}
}
