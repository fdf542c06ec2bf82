package authn

import (
	"context"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/pki"
)

const nodePrefix = "system:node:"

// Action is what a request asks for. If Path is set, the request is for a non-resource path, and otherwise for Target.
type Action struct {
	Verb   string
	Target api.Target
	Path   string
}

type actionKey struct{}

// WithAction returns a context that names the only action of a request. Constrained impersonation is possible only with such a
// context, because the impersonated user has all of its rights once the request is authenticated.
func WithAction(ctx context.Context, a Action) context.Context {
	return context.WithValue(ctx, actionKey{}, a)
}

// mode is one way of constrained impersonation. It needs the verb impersonate:NAME on every part of the identity, and the verb
// impersonate-on:NAME:VERB on the target of the request.
type mode struct {
	name  string
	parts []api.Target
	// groups are added to the impersonated user.
	groups []string
}

func (m mode) verb() string { return "impersonate:" + m.name }

// modes returns the modes in which u could impersonate want.
func modes(u, want api.User) []mode {
	onlyName := want.UID == "" && len(want.Groups) == 0 && len(want.Extra) == 0
	parts := targets(want)
	for i := range parts {
		parts[i].Group = authenticationGroup
		parts[i].Version = "v1"
	}
	_, _, wantsAccount := account(want.Name)
	node, wantsNode := strings.CutPrefix(want.Name, nodePrefix)
	switch {
	case wantsAccount && onlyName:
		return []mode{{name: "serviceaccount", parts: parts}}
	case wantsNode && onlyName && node != "":
		as := func(name, node string) mode {
			t := api.Target{Group: authenticationGroup, Version: "v1", Resource: "nodes", Name: node}
			return mode{name, []api.Target{t}, []string{pki.NodesGroup}}
		}
		if _, _, ok := account(u.Name); ok && slices.Equal(u.Extra[extraNodeName], []string{node}) {
			return []mode{as("associated-node", "*"), as("arbitrary-node", node)}
		}
		return []mode{as("arbitrary-node", node)}
	case !wantsAccount && !wantsNode && ordinary(want):
		return []mode{{name: "user-info", parts: parts}}
	}
	return nil
}

// ordinary reports whether u has well-formed groups and extra attributes, and no group that bypasses authorization.
func ordinary(u api.User) bool {
	for key, values := range u.Extra {
		if len(validation.IsDomainPrefixedPath(nil, key)) > 0 || key != strings.ToLower(key) || slices.Contains(values, "") {
			return false
		}
	}
	return !u.Has("") && !u.Has(pki.MastersGroup) && !u.Has(pki.MembersGroup)
}

// constrained returns the first mode in which u may impersonate want for the action in ctx.
func (a *Authenticator) constrained(ctx context.Context, u, want api.User) (mode, bool) {
	action, ok := ctx.Value(actionKey{}).(Action)
	if !ok || a.cfg.Authorize == nil || a.cfg.AuthorizePath == nil {
		return mode{}, false
	}
	for _, m := range modes(u, want) {
		var err error
		if verb := "impersonate-on:" + m.name + ":" + action.Verb; action.Path != "" {
			err = a.cfg.AuthorizePath(u, verb, action.Path)
		} else {
			err = a.cfg.Authorize(u, action.Target, verb)
		}
		forbidden := func(t api.Target) bool { return a.cfg.Authorize(u, t, m.verb()) != nil }
		if err == nil && !slices.ContainsFunc(m.parts, forbidden) {
			return m, true
		}
	}
	return mode{}, false
}
