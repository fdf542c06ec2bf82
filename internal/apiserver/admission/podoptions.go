package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/pod-security-admission/policy"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

// checkOptions returns how the annotation podspec.ContainerOptions violates the levels baseline and restricted, in all
// their versions. Validation keeps the annotation of a pod from changing.
func checkOptions(annotations map[string]string, spec *corev1.PodSpec) []policy.CheckResult {
	all, err := podspec.OptionsOf(annotations, spec)
	if err != nil {
		return []policy.CheckResult{{ForbiddenReason: "invalid annotation " + podspec.ContainerOptions, ForbiddenDetail: err.Error()}}
	}
	var devices, raised []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		o := all[name]
		if o.HasDevices() {
			devices = append(devices, fmt.Sprintf("container %q must not have devices", name))
		}
		for _, limit := range slices.Sorted(maps.Keys(o.Ulimits)) {
			if o.Ulimits[limit].Raises(limit) {
				raised = append(raised, fmt.Sprintf("container %q must not set %s above %d", name, limit, podspec.UsualUlimit(limit)))
			}
		}
	}
	return []policy.CheckResult{optionsResult("host devices", devices), optionsResult("raised ulimits", raised)}
}

func optionsResult(reason string, violations []string) policy.CheckResult {
	if len(violations) == 0 {
		return policy.CheckResult{Allowed: true}
	}
	return policy.CheckResult{
		ForbiddenReason: reason,
		ForbiddenDetail: strings.Join(violations, ", ") + " in the annotation " + podspec.ContainerOptions,
	}
}

// hasHostDevices reports whether the annotation podspec.ContainerOptions gives a container devices.
func hasHostDevices(pod *corev1.Pod) bool {
	all, _ := podspec.OptionsOf(pod.Annotations, &pod.Spec) // validation refuses the pod later
	return slices.ContainsFunc(slices.Collect(maps.Values(all)), podspec.Options.HasDevices)
}
