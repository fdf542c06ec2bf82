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
		matchesName(r.ResourceNames, a.Target.Name)
}

// matchesName reports whether the resourceNames of a rule cover a request. A rule without names covers every object.
func matchesName(list []string, name string) bool {
	if len(list) == 0 {
		return true
	}
	// A request without a name is about the whole collection, which a rule for single objects must not open.
	return name != "" && slices.Contains(list, name)
}

func matches(list []string, v string) bool {
	return slices.Contains(list, "*") || slices.Contains(list, v)
}

// matchesResource matches the forms pods, pods/log, */scale and *.
func matchesResource(list []string, resource, sub string) bool {
	return slices.ContainsFunc(list, func(have string) bool {
		switch {
		case have == "*":
			return true
		case sub == "":
			return have == resource
		}
		// A subresource needs its own entry: the right to pods does not include pods/exec.
		parent, child, _ := strings.Cut(have, "/")
		coversParent := parent == "*" || parent == resource
		return coversParent && child == sub
	})
}

// matchesPath matches the forms /metrics, /healthz/* and *.
func matchesPath(url, path string) bool {
	if strings.HasSuffix(url, "*") {
		return strings.HasPrefix(path, strings.TrimRight(url, "*"))
	}
	return url == path
}
