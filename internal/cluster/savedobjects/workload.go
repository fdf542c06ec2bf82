package savedobjects

import (
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// TemplateOf returns a pointer to the template of a workload, or nil for other objects. For a pod it returns a shallow copy.
func TemplateOf(obj api.Object) *corev1.PodTemplateSpec {
	switch w := obj.(type) {
	case *corev1.Pod:
		return &corev1.PodTemplateSpec{ObjectMeta: w.ObjectMeta, Spec: w.Spec}
	case *appsv1.Deployment:
		return &w.Spec.Template
	case *appsv1.StatefulSet:
		return &w.Spec.Template
	case *appsv1.DaemonSet:
		return &w.Spec.Template
	case *batchv1.Job:
		return &w.Spec.Template
	case *batchv1.CronJob:
		return &w.Spec.JobTemplate.Spec.Template
	default:
		return nil
	}
}

// podOn returns a pod of a workload, which has a volume for the claim if any of the workload's pods has.
func podOn(workload api.Object, claim string) *corev1.Pod {
	pod := &corev1.Pod{}
	if template := TemplateOf(workload); template != nil {
		pod.Annotations = template.Annotations
		pod.Spec = template.Spec
	}
	set, stateful := workload.(*appsv1.StatefulSet)
	if !stateful {
		return pod
	}
	for _, template := range set.Spec.VolumeClaimTemplates {
		ordinal, derived := strings.CutPrefix(claim, template.Name+"-"+set.Name+"-")
		if _, err := strconv.ParseUint(ordinal, 10, 32); derived && err == nil {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			pod.Spec.Volumes = append(slices.Clone(pod.Spec.Volumes), corev1.Volume{Name: template.Name, VolumeSource: source})
		}
	}
	return pod
}

// Uses reports whether an object is a workload whose pods use a claim, or a directory that is named as NODE:PATH.
func Uses(workload api.Object, claim string) bool {
	if d, isDirectory := hostdirs.Parse(claim); isDirectory {
		return hostdirs.Uses(&podOn(workload, "").Spec, d.Path)
	}
	return slices.ContainsFunc(podOn(workload, claim).Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
	})
}

// ImagesOn is claims.ImagesOn for the pods of a workload.
func ImagesOn(claim string, workload api.Object) []string {
	if d, isDirectory := hostdirs.Parse(claim); isDirectory {
		return hostdirs.ImagesOn(d.Path, &podOn(workload, "").Spec)
	}
	return claims.ImagesOn(claim, podOn(workload, claim))
}

// Reads reports whether an object is a workload whose containers read a ConfigMap or a Secret.
func Reads(workload api.Object, config api.Key) bool {
	template := TemplateOf(workload)
	return template != nil && slices.ContainsFunc(podspec.ConfigSources(&template.Spec), func(s podspec.ConfigSource) bool {
		return s.Resource == config.Resource && s.Name == config.Name
	})
}

// keepNode lets a saved template that names a node, or writes to one, name the present node. The data stay there.
func keepNode(saved *corev1.PodSpec, present corev1.PodSpec) {
	if saved.NodeSelector[corev1.LabelHostname] == "" && len(hostdirs.Written(saved)) == 0 {
		return
	}
	if node := present.NodeSelector[corev1.LabelHostname]; node != "" {
		saved.NodeSelector = labels.Merge(saved.NodeSelector, labels.Set{corev1.LabelHostname: node})
	} else {
		delete(saved.NodeSelector, corev1.LabelHostname)
	}
}
