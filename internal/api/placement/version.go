package placement

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/level"
)

// FirstVersion reports whether a node's noded is of the first version, which ignores spec.hostUsers and spec.os. Pod Security
// allows more with either field, so such a node must not run those pods.
func FirstVersion(n *corev1.Node) bool {
	return strings.HasPrefix(n.Status.NodeInfo.KubeletVersion, "v1.34.") && len(n.Status.RuntimeHandlers) == 0 &&
		metav1.HasAnnotation(n.ObjectMeta, level.Annotation)
}
