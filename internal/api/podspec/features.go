package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// The names in a Node's status.declaredFeatures, as in Kubernetes. A node of an older version lacks them.
const (
	resizePod  = "InPlacePodLevelResourcesVerticalScaling"
	resizeInit = "InPlacePodVerticalScalingInitContainers"
	restartAll = "RestartAllContainersOnContainerExits"
)

// DeclaredFeatures returns the features of a node of this version, sorted.
func DeclaredFeatures() []string { return []string{resizePod, resizeInit, restartAll} }

// FeaturesToRun returns the features that a node must declare to get the pod.
func FeaturesToRun(s *corev1.PodSpec) []string {
	if MayRestartAll(s) {
		return []string{restartAll}
	}
	return nil
}

// FeaturesToResize returns the features that a pod's node must declare for a resize from old to s.
func FeaturesToResize(s, old *corev1.PodSpec) (out []string) {
	if !equality.Semantic.DeepEqual(s.Resources, old.Resources) {
		out = append(out, resizePod)
	}
	if !slices.EqualFunc(s.InitContainers, old.InitContainers, func(a, b corev1.Container) bool {
		return Sidecar(&a) || equality.Semantic.DeepEqual(a.Resources, b.Resources)
	}) {
		out = append(out, resizeInit)
	}
	return out
}

// ReasonNodeShutdown is the reason of a container that ended because its machine shut down. The container has failed, whatever
// its exit code.
const ReasonNodeShutdown = "NodeShutdown"

// MayRestartAll reports whether a container has a restart rule with the action RestartAllContainers.
func MayRestartAll(s *corev1.PodSpec) bool {
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			for _, rule := range list[i].RestartPolicyRules {
				if rule.Action == corev1.ContainerRestartRuleActionRestartAllContainers {
					return true
				}
			}
		}
	}
	return false
}
