// Package budget contains the rules of PodDisruptionBudgets that evictions and the controller of the
// budgets share.
package budget

import (
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/labelselector"
)

// Selects reports whether a budget applies to the pods with the labels. An empty selector selects all
// pods of the namespace.
func Selects(b *policyv1.PodDisruptionBudget, pod map[string]string) bool {
	return labelselector.Matches(b.Spec.Selector, pod)
}

// Allow sets the number of disruptions that a budget allows, and the condition DisruptionAllowed.
func Allow(s *policyv1.PodDisruptionBudgetStatus, n int32, now metav1.Time) {
	s.DisruptionsAllowed = n
	c := metav1.Condition{
		Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionTrue, Reason: policyv1.SufficientPodsReason,
		ObservedGeneration: s.ObservedGeneration, LastTransitionTime: now,
	}
	if n == 0 {
		c.Status = metav1.ConditionFalse
		c.Reason = policyv1.InsufficientPodsReason
	}
	meta.SetStatusCondition(&s.Conditions, c)
}
