package podworker

import (
	"errors"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/settings"
)

// admission decides whether a pod may start on the node, and when.
type admission struct {
	cluster  Cluster
	appArmor AppArmor // nil if the node cannot apply profiles
}

func rejected(reason, message string) *problem {
	return &problem{reason: reason, message: "Pod was rejected: " + message}
}

// refusal returns why the node rejects the pod's spec, or nil.
func (a admission) refusal(pod *corev1.Pod) *problem {
	if os := pod.Spec.OS; os != nil && os.Name != corev1.Linux {
		return rejected("PodOSNotSupported", "spec.os.name is "+string(os.Name)+", but the node runs linux")
	}
	if _, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]; mirror { // drain skips such a pod, and a kubelet never runs it
		return rejected("MirrorPod", "the pod is the mirror of a static pod; remove the annotation "+corev1.MirrorPodAnnotationKey)
	}
	if err := checkFields(pod); err != nil {
		return rejected("UnsupportedField", err.Error())
	}
	if err := checkAppArmor(a.appArmor, pod, allContainers(pod)...); err != nil {
		return rejected("AppArmor", err.Error())
	}
	err := podspec.CheckSysctls(&pod.Spec, "")
	if err != nil {
		if m, ok := a.cluster.ConfigMap(settings.Key.Namespace, settings.Key.Name); ok {
			err = podspec.CheckSysctls(&pod.Spec, settings.Of(m).AllowedUnsafeSysctls)
		}
	}
	if err != nil {
		return rejected("SysctlForbidden", err.Error())
	}
	return nil
}

// checkFields returns an error for a restriction that this node would not apply. The API may have another
// version.
func checkFields(pod *corev1.Pod) error {
	for _, f := range support.NewChecker(pod).Check(pod) {
		if f.Verdict == support.Refused {
			return errors.New(f.String())
		}
	}
	return nil
}

// awaitServices updates the list of Services that the pod's annotation makes it wait for. A pod that
// has started never waits again, so it can restart while these Services are down.
func (a admission) awaitServices(p *podRecord) {
	var missing []string
	if p.state.refused == nil && !p.ending() && !p.state.ran() {
		for _, s := range podspec.StartsAfter(p.pod) {
			if !a.cluster.ServiceReady(s.Namespace, s.Name) {
				missing = append(missing, s.String())
			}
		}
	}
	if len(missing) > 0 && len(p.state.awaits) == 0 {
		p.event(corev1.EventTypeNormal, podspec.WaitingForServices, awaited(missing))
	}
	p.state.awaits = missing
}

func awaited(services []string) string {
	return "Waiting for ready endpoints of the Services " + strings.Join(services, ", ")
}
