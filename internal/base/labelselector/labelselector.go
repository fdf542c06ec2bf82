// Package labelselector parses and evaluates label selectors at a bounded cost.
package labelselector

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Matches reports whether a selector selects the labels. An empty selector selects everything, and nil selects nothing.
// The API must have validated the selector. Convert validates every key and value again, which is too slow for loops over pods.
func Matches(s *metav1.LabelSelector, labels map[string]string) bool {
	if s == nil {
		return false
	}
	for key, want := range s.MatchLabels {
		if value, ok := labels[key]; !ok || value != want {
			return false
		}
	}
	for _, r := range s.MatchExpressions {
		if !meets(r, labels) {
			return false
		}
	}
	return true
}

func meets(r metav1.LabelSelectorRequirement, labels map[string]string) bool {
	value, exists := labels[r.Key]
	switch r.Operator {
	case metav1.LabelSelectorOpIn:
		return exists && slices.Contains(r.Values, value)
	case metav1.LabelSelectorOpNotIn:
		return !exists || !slices.Contains(r.Values, value)
	case metav1.LabelSelectorOpExists:
		return exists
	case metav1.LabelSelectorOpDoesNotExist:
		return !exists
	}
	return false
}
