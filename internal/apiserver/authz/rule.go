package authz

import (
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
)

// Allows reports whether a rule allows a request.
func Allows(r rbacv1.PolicyRule, a Attributes) bool {
	if !matches(r.Verbs, a.Verb) {
		return false
	}
	if a.Path != "" {
		return slices.ContainsFunc(r.NonResourceURLs, func(url string) bool { return matchesPath(url, a.Path) })
	}
	return matches(r.APIGroups, a.Target.Group) && matchesResource(r.Resources, a.Target.Resource, a.Target.Subresource) &&
		(len(r.ResourceNames) == 0 || a.Target.Name != "" && slices.Contains(r.ResourceNames, a.Target.Name))
}

func matches(list []string, v string) bool {
	return slices.Contains(list, "*") || slices.Contains(list, v)
}

// matchesResource matches the forms pods, pods/log, */scale and *.
func matchesResource(list []string, resource, sub string) bool {
	for _, have := range list {
		if have == "*" || sub == "" && have == resource {
			return true
		}
		if parent, child, ok := strings.Cut(have, "/"); ok && sub != "" && child == sub && (parent == "*" || parent == resource) {
			return true
		}
	}
	return false
}

// matchesPath matches the forms /metrics, /healthz/* and *.
func matchesPath(url, path string) bool {
	return url == path || strings.HasSuffix(url, "*") && strings.HasPrefix(path, strings.TrimRight(url, "*"))
}
