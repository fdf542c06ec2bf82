package admission

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/settings"
)

// clusterSettings rejects unknown settings and values out of range, which would have no effect.
func clusterSettings(r *Request) error {
	m, ok := r.Object.(*corev1.ConfigMap)
	if !ok || m.Namespace != settings.Key.Namespace || m.Name != settings.Key.Name {
		return nil
	}
	if errs := settings.Check(m); len(errs) > 0 {
		return apierr.Invalid(r.Kind.GVK().GroupKind().String(), m.Name, errs)
	}
	return nil
}
