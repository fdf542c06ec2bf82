package hostdirs

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// FenceAnnotation lists the directories that are being restored for a namespace. None of its pods starts on them.
const FenceAnnotation = "wherry.dev/restoring-directories"

// WithFences returns a copy of a namespace that has exactly the given fences, or nil if it has them already. A directory without a
// node is fenced on every node.
func WithFences(namespace *corev1.Namespace, fences []Directory) *corev1.Namespace {
	text := ""
	if len(fences) > 0 {
		encoded, _ := json.Marshal(fences) // strings always marshal
		text = string(encoded)
	}
	if namespace.Annotations[FenceAnnotation] == text {
		return nil
	}
	next := namespace.DeepCopy()
	delete(next.Annotations, FenceAnnotation)
	if text != "" {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, FenceAnnotation, text)
	}
	return next
}

// Fenced returns the paths that a namespace has fenced on a node. namespace may be nil.
func Fenced(namespace *corev1.Namespace, node string) []string {
	if namespace == nil || namespace.Annotations[FenceAnnotation] == "" {
		return nil
	}
	var fences []Directory
	if err := json.Unmarshal([]byte(namespace.Annotations[FenceAnnotation]), &fences); err != nil {
		return []string{"/"} // until the leader has written the annotation again
	}
	var paths []string
	for _, d := range fences {
		if d.Node == "" || d.Node == node {
			paths = append(paths, d.Path)
		}
	}
	return paths
}
