package reconcile

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// TerminatingNamespace reports whether a create was refused because its namespace is being deleted.
func TerminatingNamespace(err error) bool {
	d := apierr.StatusOf(err).Details
	return d != nil && slices.ContainsFunc(d.Causes, func(c metav1.StatusCause) bool { return c.Type == corev1.NamespaceTerminatingCause })
}
