package admission

import (
	"cmp"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routing"
)

const ingressdUser = "system:serviceaccount:" + routing.Namespace + ":" + routing.Name

// restrictIngressd limits ingressd's token, which root on a node has. It cannot write Events in another's name, nor ingressd's key,
// since a new key restarts ingressd on all nodes. Nor can it delay the deletion of a namespace or of another object.
func restrictIngressd(r *Request) error {
	if r.User.Name != ingressdUser {
		return nil
	}
	if e, ok := r.Object.(*corev1.Event); ok {
		e.Source.Component = routing.Name
		e.ReportingController = routing.Name
	}
	if secret, ok := cmp.Or(r.Object, r.Old).(*corev1.Secret); ok && secret.Name == routing.KeySecret {
		return apierr.Forbidden("secrets", secret.Name, errors.New("only the cluster and its administrators may write ingressd's key"))
	}
	if o := r.Object; o != nil && len(o.GetFinalizers())+len(o.GetOwnerReferences()) > 0 {
		return apierr.Forbidden(r.Kind.KeyResource(), o.GetName(), errors.New("ingressd may not set finalizers or owner references"))
	}
	if r.deletesWithFinalizer() {
		return apierr.Forbidden(r.Kind.KeyResource(), r.Old.GetName(),
			errors.New("ingressd may not delete with the propagationPolicy Foreground or Orphan"))
	}
	return nil
}
