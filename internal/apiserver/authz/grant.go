package authz

import (
	"fmt"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/component-helpers/auth/rbac/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Group is the API group of RBAC objects.
const Group = rbacv1.GroupName

// MayGrant refuses a write of an RBAC object that would grant permissions which
// the user does not have (privilege escalation). A user with the verb "escalate"
// on a role, or "bind" on the role of a binding, may grant all of the role's
// permissions. old is nil for a create. Writes that change only owner references
// and finalizers are always allowed. Changes of labels are checked too, because
// aggregated roles select their rules by label. Objects of other API groups are
// always allowed.
func (z *Authorizer) MayGrant(u api.User, obj, old api.Object) error {
	if u.Has(Masters) || u.Has(Members) {
		return nil // they have every permission
	}
	if old != nil && onlyCollected(obj, old) {
		return nil
	}
	switch o := obj.(type) {
	case *rbacv1.Role:
		return z.mayRule(u, "roles", o.Namespace, o.Name, o.Rules)
	case *rbacv1.ClusterRole:
		rules := o.Rules
		// A role with an aggregationRule can come to grant anything, and a role that
		// loses its aggregationRule keeps the aggregated rules.
		was, _ := old.(*rbacv1.ClusterRole)
		wasAggregated := was != nil && was.AggregationRule != nil
		if o.AggregationRule != nil || wasAggregated {
			rules = append(slices.Clone(rules), everything()...)
		}
		return z.mayRule(u, "clusterroles", "", o.Name, rules)
	case *rbacv1.RoleBinding:
		return z.mayBind(u, "rolebindings", o.Namespace, o.Name, o.RoleRef)
	case *rbacv1.ClusterRoleBinding:
		return z.mayBind(u, "clusterrolebindings", "", o.Name, o.RoleRef)
	}
	return nil
}

// onlyCollected reports whether two versions of an object differ only in fields
// that the garbage collector writes or that the server maintains.
func onlyCollected(obj, old api.Object) bool {
	now, ok := obj.DeepCopyObject().(api.Object)
	if !ok {
		return false
	}
	now.GetObjectKind().SetGroupVersionKind(old.GetObjectKind().GroupVersionKind())
	now.SetOwnerReferences(old.GetOwnerReferences())
	now.SetFinalizers(old.GetFinalizers())
	now.SetManagedFields(old.GetManagedFields())
	now.SetResourceVersion(old.GetResourceVersion())
	return equality.Semantic.DeepEqual(now, old)
}

func (z *Authorizer) mayRule(u api.User, resource, namespace, name string, rules []rbacv1.PolicyRule) error {
	t := api.Target{Group: Group, Version: "v1", Resource: resource, Namespace: namespace, Name: name}
	if ok, _ := z.Decide(Attributes{User: u, Verb: "escalate", Target: t}); ok {
		return nil
	}
	return z.holds(u, t, rules)
}

func (z *Authorizer) mayBind(u api.User, resource, namespace, binding string, ref rbacv1.RoleRef) error {
	role := roleOf(namespace, ref)
	to := api.Target{Group: Group, Version: "v1", Resource: "clusterroles", Namespace: namespace, Name: ref.Name}
	if ref.Kind == "Role" {
		to.Resource = "roles"
	}
	if ok, _ := z.Decide(Attributes{User: u, Verb: "bind", Target: to}); ok {
		return nil
	}
	ix, err := z.current()
	if err != nil {
		return err
	}
	rules, ok := ix.roles[role]
	if !ok {
		return notThere(role)
	}
	return z.holds(u, api.Target{Group: Group, Resource: resource, Namespace: namespace, Name: binding}, rules)
}

// Limits of the check of one grant, which compares each permission by itself.
const (
	maxPermissions = 10000
	maxListed      = 100 // missing permissions in a refusal
)

// permissions returns the number of combinations in the rules. It is a float because the product can overflow an integer.
func permissions(rules []rbacv1.PolicyRule) (n float64) {
	size := func(list []string) float64 { return float64(max(1, len(list))) }
	for _, r := range rules {
		objects := float64(len(r.APIGroups)) * size(r.Resources) * size(r.ResourceNames)
		n += (objects + float64(len(r.NonResourceURLs))) * size(r.Verbs)
	}
	return n
}

// without returns the rules that are not literally among own.
func without(rules, own []rbacv1.PolicyRule) []rbacv1.PolicyRule {
	return slices.DeleteFunc(slices.Clone(rules), func(r rbacv1.PolicyRule) bool {
		return slices.ContainsFunc(own, func(o rbacv1.PolicyRule) bool { return sameObjects(o, r) && slices.Equal(o.Verbs, r.Verbs) })
	})
}

// sameObjects reports whether two rules differ at most in their verbs.
func sameObjects(a, b rbacv1.PolicyRule) bool {
	return slices.Equal(a.APIGroups, b.APIGroups) && slices.Equal(a.Resources, b.Resources) &&
		slices.Equal(a.ResourceNames, b.ResourceNames) && slices.Equal(a.NonResourceURLs, b.NonResourceURLs)
}

// holds returns an error unless the user has all permissions in the rules.
func (z *Authorizer) holds(u api.User, t api.Target, rules []rbacv1.PolicyRule) error {
	own, unresolved := z.Rules(u, t.Namespace)
	rules = without(rules, own) // an admin can bind "edit", however much is aggregated into it
	if permissions(rules) > maxPermissions {
		return apierr.Forbidden(t.Resource+"."+t.Group, t.Name, fmt.Errorf(
			"rules: the role has more than %d permissions (apiGroups x resources x resourceNames x verbs); split it into several roles",
			maxPermissions))
	}
	covered, missing := validation.Covers(own, rules)
	if covered {
		return nil
	}
	var lines []string
	for _, r := range merged(missing[:min(len(missing), maxListed)]) {
		lines = append(lines, fmt.Sprintf("%.1000s", compact(r)))
	}
	slices.Sort(lines)
	if len(missing) > maxListed {
		lines = append(lines, fmt.Sprintf("and %d more", len(missing)-maxListed))
	}
	text := fmt.Sprintf("user %q (groups=%q) is attempting to grant RBAC permissions not currently held:\n%s",
		u.Name, u.Groups, strings.Join(lines, "\n"))
	if unresolved != nil {
		text += fmt.Sprintf("; resolution errors: [%s]", strings.ReplaceAll(unresolved.Error(), "\n", ", "))
	}
	return apierr.Forbidden(t.Resource+"."+t.Group, t.Name, fmt.Errorf("%s", text))
}

// merged combines rules that differ only in their verb.
func merged(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule {
	var out []rbacv1.PolicyRule
	for _, r := range rules {
		i := slices.IndexFunc(out, func(o rbacv1.PolicyRule) bool { return sameObjects(o, r) })
		if i < 0 {
			out = append(out, r)
		} else if !slices.Contains(out[i].Verbs, r.Verbs[0]) {
			out[i].Verbs = append(slices.Clone(out[i].Verbs), r.Verbs[0])
		}
	}
	return out
}
