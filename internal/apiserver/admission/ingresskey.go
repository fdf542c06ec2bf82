package admission

import (
	"cmp"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routing"
)

// protectIngressKey keeps ingressd, which writes the other Secrets of its namespace, from writing its key. Root on a node has
// ingressd's token, and a new key restarts ingressd on all nodes.
func protectIngressKey(r *Request) error {
	if r.User.Name != "system:serviceaccount:"+routing.Namespace+":"+routing.Name {
		return nil
	}
	if secret, ok := cmp.Or(r.Object, r.Old).(*corev1.Secret); ok && secret.Name == routing.KeySecret {
		return apierr.Forbidden("secrets", secret.Name, errors.New("only the cluster and its administrators may write ingressd's key"))
	}
	return nil
}
