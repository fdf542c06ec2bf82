package admission

import (
	"fmt"
	"reflect"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// authorizeTransfer refuses a request for a volume's data unless the control plane makes it, and the user has the rights for
// everything that the controller would do on their behalf.
func authorizeTransfer(r *Request) error {
	v, ok := r.Object.(*corev1.PersistentVolume)
	if !ok || r.Authorize == nil {
		return nil
	}
	if old, _ := r.Old.(*corev1.PersistentVolume); !r.User.InProcess && unfinished(old) != unfinished(v) {
		return apierr.Forbidden(r.Kind.KeyResource(), v.Name, fmt.Errorf("only the control plane begins, changes or ends a request "+
			"in the annotation %s: use `wherry volume` or `wherry restore`", claims.TransferAnnotation))
	}
	wanted := delegated(v)
	if old, ok := r.Old.(*corev1.PersistentVolume); ok && reflect.DeepEqual(delegated(old), wanted) {
		return nil
	}
	for _, needed := range wanted.rights {
		if err := r.Authorize(needed.target, needed.verb); err != nil {
			//nolint:errorlint // the error gets another status
			why := fmt.Errorf("the annotation %s asks for more than the user may do: %v", claims.TransferAnnotation, err)
			return apierr.Forbidden(r.Kind.KeyResource(), v.Name, why)
		}
	}
	return nil
}

// unfinished returns the record of a volume's transfer, or "" if that has ended: a saved manifest may have such a record. v may be nil.
func unfinished(v *corev1.PersistentVolume) string {
	if v == nil || !claims.TransferOf(v).Active() {
		return ""
	}
	return v.Annotations[claims.TransferAnnotation]
}

// delegation is the part of a transfer that needs rights beyond those on volumes.
type delegation struct {
	rights []right
	// The other fields say what the controller creates and deletes.
	id, claim string
	template  *corev1.PersistentVolumeClaimTemplate
	replaces  types.UID
}

// right is a verb on a resource.
type right struct {
	verb   string
	target api.Target
}

func delegated(v *corev1.PersistentVolume) delegation {
	t := claims.TransferOf(v)
	if !t.Active() {
		return delegation{}
	}
	d := delegation{id: t.ID, template: t.Claim, replaces: t.Replaces}
	if t.Trash {
		proxy := api.Target{Version: "v1", Resource: "nodes", Subresource: "proxy", Name: claims.Home(v)}
		d.rights = append(d.rights, right{"create", proxy})
	}
	ref := v.Spec.ClaimRef
	if ref == nil {
		return d
	}
	d.claim = ref.Name
	claim := api.Target{Version: "v1", Resource: "persistentvolumeclaims", Namespace: ref.Namespace}
	if t.Claim != nil {
		d.rights = append(d.rights, right{"create", claim})
	}
	if t.Replaces != "" {
		claim.Name = ref.Name
		d.rights = append(d.rights, right{"update", claim}, right{"delete", claim})
	}
	if t.Evict {
		eviction := api.Target{Version: "v1", Resource: "pods", Subresource: "eviction", Namespace: ref.Namespace}
		d.rights = append(d.rights, right{"create", eviction})
	}
	return d
}
