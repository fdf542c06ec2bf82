package admission

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/settings"
)

// defaultTolerations lets a pod stay for a while on a node that is not ready or unreachable, unless the pod has its own tolerations.
func defaultTolerations(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Subresource != "" || r.Operation == Delete {
		return nil
	}
	for _, t := range settings.Read(r.Snapshot).Tolerations() {
		if !tolerates(pod.Spec.Tolerations, t.Key) {
			pod.Spec.Tolerations = append(pod.Spec.Tolerations, t)
		}
	}
	return nil
}

func tolerates(list []corev1.Toleration, key string) bool {
	return slices.ContainsFunc(list, func(t corev1.Toleration) bool {
		coversKey := t.Key == key || t.Key == ""
		coversEviction := t.Effect == corev1.TaintEffectNoExecute || t.Effect == ""
		return coversKey && coversEviction
	})
}

// topologyLabels copies a node's zone and region to a pod that is bound to the node or created on it, for the downward API.
func topologyLabels(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	placesPod := r.Operation == Create || r.Subresource == "binding"
	if !ok || pod.Spec.NodeName == "" || !placesPod {
		return nil
	}
	node, ok := r.Snapshot.Get(api.Key{Resource: "nodes", Name: pod.Spec.NodeName})
	if !ok {
		return nil
	}
	for _, key := range []string{corev1.LabelTopologyZone, corev1.LabelTopologyRegion} {
		if value, ok := node.Index.Labels[key]; ok {
			metav1.SetMetaDataLabel(&pod.ObjectMeta, key, value)
		}
	}
	return nil
}
