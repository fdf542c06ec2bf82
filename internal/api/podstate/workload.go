package podstate

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// WorkloadResource returns the resource of a built-in kind that runs pods, or "".
func WorkloadResource(kind string) string {
	switch plural := strings.ToLower(kind) + "s"; kind {
	case "Pod", "ReplicationController":
		return plural
	case "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet":
		return plural + ".apps"
	case "Job", "CronJob":
		return plural + ".batch"
	}
	return ""
}

// Workload returns the workload of a pod, as far as the pod alone shows it, or the pod itself.
func Workload(p *corev1.Pod) (kind, name string) {
	owner := metav1.GetControllerOfNoCopy(p)
	// The API does not limit the name of an owner, but no workload has a longer name.
	if owner == nil || WorkloadResource(owner.Kind) == "" || len(owner.Name) > validation.DNS1123SubdomainMaxLength {
		return "Pod", p.Name
	}
	if name, ok := strings.CutSuffix(owner.Name, "-"+p.Labels["pod-template-hash"]); ok && owner.Kind == "ReplicaSet" {
		return "Deployment", name
	}
	// A CronJob names its Jobs after their times, in minutes since 1970.
	if at := strings.LastIndexByte(owner.Name, '-'); at > 0 && owner.Kind == "Job" {
		const week = 7 * 24 * 60
		minute, err := strconv.ParseInt(owner.Name[at+1:], 10, 64)
		if age := p.CreationTimestamp.Unix()/60 - minute; err == nil && age >= 0 && age < week {
			return "CronJob", owner.Name[:at]
		}
	}
	return owner.Kind, owner.Name
}
