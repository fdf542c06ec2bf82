package job

import (
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// handle returns the action of the first rule that a failed pod matches, and a
// message that describes the match. Without a match the failure counts.
func handle(policy *batchv1.PodFailurePolicy, p *corev1.Pod) (batchv1.PodFailurePolicyAction, string) {
	if policy == nil {
		return batchv1.PodFailurePolicyActionCount, ""
	}
	for i := range policy.Rules {
		r := &policy.Rules[i]
		what := ""
		if r.OnExitCodes != nil {
			if c := exited(p, r.OnExitCodes); c != nil {
				what = fmt.Sprintf("Container %s for pod %s/%s failed with exit code %d",
					c.Name, p.Namespace, p.Name, c.State.Terminated.ExitCode)
			}
		} else if c := matching(p, r.OnPodConditions); c != nil {
			what = fmt.Sprintf("Pod %s/%s has condition %s", p.Namespace, p.Name, c.Type)
		}
		if what != "" {
			return r.Action, fmt.Sprintf("%s matching %s rule at index %d", what, r.Action, i)
		}
	}
	return batchv1.PodFailurePolicyActionCount, ""
}

// exited returns the first container that failed with an exit code that the rule
// requires, or nil.
func exited(p *corev1.Pod, r *batchv1.PodFailurePolicyOnExitCodesRequirement) *corev1.ContainerStatus {
	for _, list := range [][]corev1.ContainerStatus{p.Status.ContainerStatuses, p.Status.InitContainerStatuses} {
		for i := range list {
			c := &list[i]
			t := list[i].State.Terminated
			exitedWithError := t != nil && t.ExitCode != 0
			if !exitedWithError || ptr.Deref(r.ContainerName, c.Name) != c.Name {
				continue
			}
			if slices.Contains(r.Values, t.ExitCode) == (r.Operator == batchv1.PodFailurePolicyOnExitCodesOpIn) {
				return c
			}
		}
	}
	return nil
}

// matching returns the first condition of a pod that matches a pattern, or nil.
func matching(p *corev1.Pod, patterns []batchv1.PodFailurePolicyOnPodConditionsPattern) *corev1.PodCondition {
	for i := range p.Status.Conditions {
		c := &p.Status.Conditions[i]
		if slices.ContainsFunc(patterns, func(want batchv1.PodFailurePolicyOnPodConditionsPattern) bool {
			return c.Type == want.Type && c.Status == want.Status
		}) {
			return c
		}
	}
	return nil
}

// satisfied returns the position of the first rule of a success policy that the
// succeeded indexes satisfy, or -1.
func satisfied(policy *batchv1.SuccessPolicy, succeeded indexes, completions int) int {
	if policy == nil || len(succeeded) == 0 {
		return -1
	}
	return slices.IndexFunc(policy.Rules, func(r batchv1.SuccessPolicyRule) bool {
		n := succeeded.size()
		enough := 0
		if r.SucceededIndexes != nil {
			want := parse(*r.SucceededIndexes, completions)
			n = want.common(succeeded)
			enough = want.size()
		}
		if r.SucceededCount != nil {
			enough = int(*r.SucceededCount)
		}
		return n >= max(enough, 1)
	})
}
