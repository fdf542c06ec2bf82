package admission

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// PodDefaults returns the plug-in that derives a pod's own resources and its QoS class from its containers. It must follow all
// plug-ins that change containers.
func PodDefaults() Plugin {
	return Plugin{Name: "PodDefaults", Admit: Only(func(r *Request) error {
		switch pod, ok := r.Object.(*corev1.Pod); {
		case ok && r.Operation == Create && r.Subresource == "":
			podspec.DefaultPodResources(&pod.Spec)
			pod.Status.QOSClass = podspec.QOS(&pod.Spec)
		case ok && r.Subresource == "resize":
			podspec.DefaultPodResources(&pod.Spec)
		}
		return nil
	})}
}

// PodResize returns the plug-in that refuses a resize which the pod's node can never apply. It runs on valid objects.
func PodResize() Plugin { return Plugin{Name: "PodResizeValidator", Admit: Only(checkResize)} }

func checkResize(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Subresource != "resize" || pod.Spec.NodeName == "" {
		return nil
	}
	old := &r.Old.(*corev1.Pod).Spec
	node, err := store.Get[*corev1.Node](r.Snapshot, api.Key{Resource: "nodes", Name: pod.Spec.NodeName})
	if errors.Is(err, apierr.ErrNotFound) {
		return nil // a node that registers later checks the resize itself
	} else if err != nil {
		return err
	}
	for _, feature := range podspec.FeaturesToResize(&pod.Spec, old) {
		if !slices.Contains(node.Status.DeclaredFeatures, feature) {
			return apierr.Forbidden("pods", pod.Name, fmt.Errorf("node %s lacks the feature %s; upgrade its noded", node.Name, feature))
		}
	}
	want := podspec.Requests(&pod.Spec)
	had := podspec.Requests(old)
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		need := want[name]
		if all, known := node.Status.Allocatable[name]; known && need.Cmp(all) > 0 && need.Cmp(had[name]) > 0 {
			status := apierr.StatusOf(apierr.Forbidden("pods", pod.Name,
				fmt.Errorf("node didn't have enough allocatable resources: %s, requested: %s, allocatable: %s", name, &need, &all)))
			status.Details.Causes = []metav1.StatusCause{{Type: "NodeCapacity"}} // autoscalers look for this cause
			return apierr.FromStatus(status)
		}
	}
	return nil
}
