package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// These resources determine the grants.
const (
	rolesKey               = "roles.rbac.authorization.k8s.io"
	clusterRolesKey        = "clusterroles.rbac.authorization.k8s.io"
	roleBindingsKey        = "rolebindings.rbac.authorization.k8s.io"
	clusterRoleBindingsKey = "clusterrolebindings.rbac.authorization.k8s.io"
)

// index holds all grants at a revision. It is immutable except for the revision,
// which advances while no RBAC object changes.
type index struct {
	revision uint64
	// roles holds the rules by namespace and name; cluster roles have no
	// namespace.
	roles map[name][]rbacv1.PolicyRule
	// grants holds the grants by namespace and subject. Cluster-wide grants have an empty namespace.
	grants map[string]map[string][]grant
	// holders is the set of subjects for HasRole.
	holders map[string]bool
	// granted keeps repetitions out of grants. They would multiply the rules of a role, for each request and in memory.
	granted map[grantKey]bool
}

type grantKey struct {
	namespace, subject string
	role               name
}

type name struct{ namespace, name string }

// grant is the role that a binding grants to one subject.
type grant struct {
	binding name
	role    name
	subject string
}

func (g grant) String() string {
	kind := "ClusterRoleBinding"
	where := ""
	role := "ClusterRole"
	if g.binding.namespace != "" {
		kind = "RoleBinding"
		where = "/" + g.binding.namespace
	}
	if g.role.namespace != "" {
		role = "Role"
	}
	return fmt.Sprintf("RBAC: allowed by %s %q of %s %q to %s", kind, g.binding.name+where, role, g.role.name, g.subject)
}

// current returns the up-to-date index. It reads the events since the last call
// and rebuilds the index only if an RBAC object changed.
func (z *Authorizer) current() (*index, error) {
	snap, err := z.snapshot()
	if err != nil {
		return nil, err
	}
	if ix := z.index.Load(); ix != nil && ix.revision >= snap.Revision() {
		return ix, nil
	}
	z.mu.Lock()
	defer z.mu.Unlock()
	if ix := z.index.Load(); ix != nil && ix.revision >= snap.Revision() {
		return ix, nil
	}
	upTo, changed := z.catchUp()
	if ix := z.index.Load(); !changed && ix != nil && upTo >= snap.Revision() {
		next := *ix
		next.revision = upTo
		z.index.Store(&next)
		return &next, nil
	}
	if snap, err = z.snapshot(); err != nil {
		return nil, err
	}
	if z.watch == nil {
		// If the watch fails, the next call rebuilds the index: slower, but correct.
		z.watch, _ = z.src.Watch(context.Background(), store.Filter{}, snap.Revision())
	}
	ix := build(snap)
	z.index.Store(ix)
	return ix, nil
}

// catchUp reads the events since the last call. It returns the revision reached
// and whether any RBAC object changed.
func (z *Authorizer) catchUp() (upTo uint64, changed bool) {
	if z.watch == nil {
		return 0, true
	}
	over, cancel := context.WithCancel(context.Background())
	cancel() // Next returns the available events without waiting
	for {
		events, reached, err := z.watch.Next(over)
		if errors.Is(err, context.Canceled) {
			return reached, changed
		}
		if err != nil {
			z.watch.Stop()
			z.watch = nil
			return 0, true
		}
		for _, e := range events {
			switch e.Key().Resource {
			case rolesKey, clusterRolesKey, roleBindingsKey, clusterRoleBindingsKey:
				changed = true
			}
		}
	}
}

// build returns an index of all RBAC objects. An object that cannot be decoded
// grants nothing.
func build(snap *store.Snapshot) *index {
	ix := &index{
		revision: snap.Revision(),
		roles:    map[name][]rbacv1.PolicyRule{},
		grants:   map[string]map[string][]grant{},
		holders:  map[string]bool{},
		granted:  map[grantKey]bool{},
	}
	each(snap, rolesKey, func(r *rbacv1.Role) { ix.roles[name{r.Namespace, r.Name}] = r.Rules })
	each(snap, clusterRolesKey, func(r *rbacv1.ClusterRole) { ix.roles[name{"", r.Name}] = r.Rules })
	each(snap, roleBindingsKey, func(b *rbacv1.RoleBinding) {
		ix.bind(name{b.Namespace, b.Name}, b.RoleRef, b.Subjects)
	})
	each(snap, clusterRoleBindingsKey, func(b *rbacv1.ClusterRoleBinding) {
		ix.bind(name{"", b.Name}, b.RoleRef, b.Subjects)
	})
	return ix
}

func each[T api.Object](snap *store.Snapshot, resource string, f func(T)) {
	for r := range snap.Scan(resource, "", api.Key{}) {
		if obj, err := store.Decode[T](snap, r); err == nil {
			f(obj)
		}
	}
}

func (ix *index) bind(binding name, ref rbacv1.RoleRef, subjects []rbacv1.Subject) {
	g := grant{binding: binding, role: roleOf(binding.namespace, ref)}
	for _, s := range subjects {
		key := ""
		switch s.Kind {
		case rbacv1.UserKind:
			key = "u:" + s.Name
			g.subject = fmt.Sprintf("User %q", s.Name)
		case rbacv1.GroupKind:
			key = "g:" + s.Name
			g.subject = fmt.Sprintf("Group %q", s.Name)
		case rbacv1.ServiceAccountKind:
			ns := s.Namespace
			ns = cmp.Or(ns, binding.namespace)
			key = "u:system:serviceaccount:" + ns + ":" + s.Name
			g.subject = fmt.Sprintf("ServiceAccount %q", s.Name+"/"+ns)
		default:
			continue
		}
		isFromAdministrator := binding.namespace == "" && !strings.HasPrefix(binding.name, "system:")
		isEveryone := key == "g:system:authenticated" || key == "g:system:unauthenticated" || key == "g:system:serviceaccounts" ||
			key == "u:system:anonymous"
		if isFromAdministrator || !isEveryone {
			ix.holders[key] = true
		}
		id := grantKey{binding.namespace, key, g.role}
		if ix.granted[id] {
			continue
		}
		ix.granted[id] = true
		if ix.grants[binding.namespace] == nil {
			ix.grants[binding.namespace] = map[string][]grant{}
		}
		ix.grants[binding.namespace][key] = append(ix.grants[binding.namespace][key], g)
	}
}

// roleOf returns the name of the role to which a binding refers.
func roleOf(namespace string, ref rbacv1.RoleRef) name {
	if ref.Kind == "ClusterRole" {
		namespace = ""
	}
	return name{namespace, ref.Name}
}

// visit calls f for each grant of a user, cluster-wide and in a namespace, until
// f returns false.
func (ix *index) visit(u api.User, namespace string, f func(g grant, rules []rbacv1.PolicyRule, known bool) bool) {
	places := []string{""}
	if namespace != "" {
		places = append(places, namespace)
	}
	for _, place := range places {
		grants := ix.grants[place]
		if len(grants) == 0 {
			continue
		}
		for i := -1; i < len(u.Groups); i++ {
			key := "u:" + u.Name
			if i >= 0 {
				key = "g:" + u.Groups[i]
			}
			for _, g := range grants[key] {
				rules, known := ix.roles[g.role]
				if !f(g, rules, known) {
					return
				}
			}
		}
	}
}

// allows reports whether a grant allows a request, and names the grant.
func (ix *index) allows(a Attributes) (reason string, ok bool) {
	ix.visit(a.User, a.Target.Namespace, func(g grant, rules []rbacv1.PolicyRule, _ bool) bool {
		for _, r := range rules {
			if Allows(r, a) {
				reason = g.String()
				ok = true
				return false
			}
		}
		return true
	})
	return reason, ok
}

// Rules returns all rules that RBAC and the built-in roles grant a user,
// cluster-wide and in a namespace. The error reports bindings to missing roles;
// the returned rules are valid even then.
func (z *Authorizer) Rules(u api.User, namespace string) ([]rbacv1.PolicyRule, error) {
	out := append([]rbacv1.PolicyRule(nil), z.roles[u.Name]...)
	if u.Has(Masters) || u.Has(Members) {
		out = append(out, everything()...)
	}
	if _, ok := NodeName(u); ok {
		out = append(out, nodeRules()...)
	}
	ix, err := z.current()
	if err != nil {
		return nil, err
	}
	var missing []error
	ix.visit(u, namespace, func(g grant, rules []rbacv1.PolicyRule, known bool) bool {
		if !known {
			missing = append(missing, notThere(g.role))
		}
		out = append(out, rules...)
		return true
	})
	return out, errors.Join(missing...)
}

// HasRole reports whether u has a role in any namespace. A role of all users or of all service accounts counts only if an administrator
// has granted it for the whole cluster.
func (z *Authorizer) HasRole(u api.User) bool {
	if u.Has(Masters) || u.Has(Members) || u.Has(Nodes) || z.roles[u.Name] != nil {
		return true
	}
	ix, err := z.current()
	if err != nil {
		return false
	}
	return ix.holders["u:"+u.Name] || slices.ContainsFunc(u.Groups, func(group string) bool { return ix.holders["g:"+group] })
}

func notThere(role name) error {
	resource := rolesKey
	if role.namespace == "" {
		resource = clusterRolesKey
	}
	return apierr.NotFound(resource, role.name)
}

func everything() []rbacv1.PolicyRule {
	all := []string{rbacv1.VerbAll}
	return []rbacv1.PolicyRule{{APIGroups: all, Resources: all, Verbs: all}, {NonResourceURLs: all, Verbs: all}}
}

// compact formats a rule on one line for error messages.
func compact(r rbacv1.PolicyRule) string {
	var parts []string
	for _, p := range []struct {
		label string
		list  []string
	}{
		{"APIGroups", r.APIGroups}, {"Resources", r.Resources}, {"NonResourceURLs", r.NonResourceURLs},
		{"ResourceNames", r.ResourceNames}, {"Verbs", r.Verbs},
	} {
		if len(p.list) > 0 {
			parts = append(parts, fmt.Sprintf("%s:%q", p.label, p.list))
		}
	}
	return "{" + strings.Join(parts, ", ") + "}"
}
