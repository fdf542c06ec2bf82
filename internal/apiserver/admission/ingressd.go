package admission

import (
	"cmp"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routing"
)

// restrictIngressd limits ingressd's token, which root on a node has. It cannot write Events in another's name, nor ingressd's key,
// since a new key restarts ingressd on all nodes.
func restrictIngressd(r *Request) error {
	if r.User.Name != "system:serviceaccount:"+routing.Namespace+":"+routing.Name {
		return nil
	}
	if e, ok := r.Object.(*corev1.Event); ok {
		e.Source.Component = routing.Name
	}
	if secret, ok := cmp.Or(r.Object, r.Old).(*corev1.Secret); ok && secret.Name == routing.KeySecret {
		return apierr.Forbidden("secrets", secret.Name, errors.New("only the cluster and its administrators may write ingressd's key"))
	}
	return nil
}
