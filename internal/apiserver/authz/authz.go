// Package authz authorizes requests as Kubernetes does. Administrators may do
// everything, nodes may access what their own pods need, the cluster's
// controllers have built-in roles, and RBAC objects grant permissions to all
// users.
package authz

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// These groups and users have a special meaning.
const (
	Masters    = "system:masters"
	Nodes      = "system:nodes"
	Members    = "system:wherry:members"
	NodePrefix = "system:node:"
	Scheduler  = "system:kube-scheduler"
)

// Attributes describes a request for authorization. If Path is set, the request
// is for a non-resource path, and otherwise for Target.
type Attributes struct {
	User   api.User
	Verb   string
	Target api.Target
	Path   string
}

// Roles maps the user names of the cluster's own components to their built-in rules, which apply without RBAC objects.
type Roles map[string][]rbacv1.PolicyRule

// Source provides the state that an Authorizer reads.
type Source interface {
	store.Reader
	store.Watcher
}

// Authorizer authorizes requests with built-in roles, the rules for nodes, and
// RBAC objects. It is safe for concurrent use. It reads the state of its own
// replica, so a grant takes effect there as soon as it is replicated.
type Authorizer struct {
	src   Source
	roles Roles
	node  []rbacv1.PolicyRule

	index atomic.Pointer[index]
	mu    sync.Mutex // guards watch and the rebuilding of the index
	watch *store.Watch
}

// New returns an Authorizer that reads src.
func New(src Source, builtin Roles) *Authorizer {
	return &Authorizer{src: src, roles: builtin, node: nodeRules()}
}

// Authorize returns nil if the request is allowed, and otherwise an apierr
// Forbidden error with Kubernetes' text.
func (z *Authorizer) Authorize(a Attributes) error {
	ok, why := z.Decide(a)
	if ok {
		return nil
	}
	if a.Path != "" {
		return apierr.New(apierr.ErrForbidden, "forbidden: User %q cannot %s path %q", a.User.Name, a.Verb, a.Path)
	}
	return refusal(a, why)
}

// Decide is like Authorize, but also returns the reason: the grant that allows
// the request or, if known, the cause of the refusal.
func (z *Authorizer) Decide(a Attributes) (allowed bool, reason string) {
	if a.User.Has(Masters) || a.User.Has(Members) {
		return true, ""
	}
	if a.Path != "" && a.Verb == "get" && healthy(a.Path) {
		return true, "everyone may read the server's health"
	}
	node, isNode := NodeName(a.User)
	if isNode {
		reason = z.nodeMay(a, node)
		if reason == "" {
			return true, ""
		}
	}
	for _, rule := range z.roles[a.User.Name] {
		if Allows(rule, a) {
			return true, "built-in role of " + a.User.Name
		}
	}
	ix, err := z.current()
	if err != nil {
		return false, err.Error()
	}
	t := &a.Target
	namesNamespace := t.Group == "" && t.Resource == "namespaces" && t.Name != ""
	if namesNamespace && a.Verb == "get" {
		t.Namespace = t.Name // the bindings in a namespace also grant reading the Namespace, but not changing its labels
	}
	if grant, ok := ix.allows(a); ok {
		return true, grant
	}
	return false, reason
}

// healthy reports whether a path is a health check. Health checks are allowed
// even on a member that has no state yet.
func healthy(path string) bool {
	root, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return root == "healthz" || root == "livez" || root == "readyz"
}

// NodeName returns the name of the node that u authenticates as, and whether u
// is a node.
func NodeName(u api.User) (string, bool) {
	name, ok := strings.CutPrefix(u.Name, NodePrefix)
	return name, ok && name != "" && u.Has(Nodes)
}

func refusal(a Attributes, why string) error {
	t := a.Target
	resource := t.Resource
	if t.Subresource != "" {
		resource += "/" + t.Subresource
	}
	where := "at the cluster scope"
	if t.Namespace != "" {
		where = fmt.Sprintf("in the namespace %q", t.Namespace)
	}
	text := fmt.Sprintf("User %q cannot %s resource %q in API group %q %s", a.User.Name, a.Verb, resource, t.Group, where)
	if why != "" {
		text += ": " + why
	}
	qualified := t.Resource
	if t.Group != "" {
		qualified += "." + t.Group
	}
	return apierr.Forbidden(qualified, t.Name, fmt.Errorf("%s", text))
}

// snapshot returns the current state of this replica.
func (z *Authorizer) snapshot() (*store.Snapshot, error) {
	return z.src.Snapshot(context.Background(), store.At{Level: store.Any})
}
