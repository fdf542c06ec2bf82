package admission

import (
	"fmt"
	"reflect"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// authorizeTransfer refuses a request for a volume's data unless the user has the rights for everything that
// the controller would do on their behalf.
func authorizeTransfer(r *Request) error {
	v, ok := r.Object.(*corev1.PersistentVolume)
	if !ok || r.Authorize == nil {
		return nil
	}
	wanted := delegated(v)
	if old, ok := r.Old.(*corev1.PersistentVolume); ok && reflect.DeepEqual(delegated(old), wanted) {
		return nil
	}
	for _, target := range wanted.creates {
		if err := r.Authorize(target, "create"); err != nil {
			why := fmt.Errorf("the annotation %s asks for more than the user may do: %v", claims.TransferAnnotation, err)
			return apierr.Forbidden(r.Kind.KeyResource(), v.Name, why)
		}
	}
	return nil
}

// delegation is the part of a transfer that needs rights beyond those on volumes.
type delegation struct {
	// creates has the resources that the controller creates.
	creates []api.Target
	// The other fields say what it creates.
	id, claim string
	template  *corev1.PersistentVolumeClaimTemplate
}

func delegated(v *corev1.PersistentVolume) delegation {
	t := claims.TransferOf(v)
	if !t.Active() {
		return delegation{}
	}
	d := delegation{id: t.ID, template: t.Claim}
	if t.Trash {
		node := claims.Home(v)
		d.creates = append(d.creates, api.Target{Version: "v1", Resource: "nodes", Subresource: "proxy", Name: node})
	}
	ref := v.Spec.ClaimRef
	if ref == nil {
		return d
	}
	d.claim = ref.Name
	if t.Claim != nil {
		d.creates = append(d.creates,
			api.Target{Version: "v1", Resource: "persistentvolumeclaims", Namespace: ref.Namespace})
	}
	if t.Evict {
		d.creates = append(d.creates,
			api.Target{Version: "v1", Resource: "pods", Subresource: "eviction", Namespace: ref.Namespace})
	}
	return d
}
