package volume

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// unprotect removes the protection finalizer from a deleted claim once no pod uses the
// claim, and reports whether it did.
func (c *controller) unprotect(ctx context.Context, s *store.Snapshot, claim *corev1.PersistentVolumeClaim) (bool, error) {
	if claim.DeletionTimestamp == nil || !slices.Contains(claim.Finalizers, claims.Finalizer) {
		return false, nil
	}
	if pods := admission.UsersOf(s, claim); len(pods) > 0 {
		c.events.Event(claim, corev1.EventTypeNormal, "ClaimInUse",
			"the claim is removed when these pods are gone: "+strings.Join(pods, ", "))
		return false, nil
	}
	return true, dropFinalizer(ctx, c.write, claim.DeepCopy(), claims.Finalizer)
}

// dropFinalizer removes a finalizer from obj, in place, and writes obj.
func dropFinalizer(ctx context.Context, w reconcile.Writer, obj api.Object, name string) error {
	obj.SetFinalizers(slices.DeleteFunc(obj.GetFinalizers(), func(f string) bool { return f == name }))
	_, err := w.Update(ctx, obj)
	return apierr.IgnoreNotFound(err)
}
