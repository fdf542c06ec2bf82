// Package outofservice has the taint that the node of a former voter gets after a takeover.
package outofservice

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// takeover is the value that tells this taint from an administrator's.
const takeover = "takeover"

func matches(t corev1.Taint) bool {
	return t.Key == corev1.TaintNodeOutOfService && t.Effect == corev1.TaintEffectNoExecute
}

func ours(t corev1.Taint) bool { return matches(t) && t.Value == takeover }

// Has reports whether the taint of a takeover is among taints.
func Has(taints []corev1.Taint) bool { return slices.ContainsFunc(taints, ours) }

// Set returns a copy of taints with or without the taint of a takeover. It leaves an administrator's taint alone.
func Set(taints []corev1.Taint, wanted bool) []corev1.Taint {
	taints = slices.Clone(taints)
	if !wanted {
		return slices.DeleteFunc(taints, ours)
	}
	if slices.ContainsFunc(taints, matches) {
		return taints
	}
	return append(taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Value: takeover, Effect: corev1.TaintEffectNoExecute})
}
