package volumetransfer

import (
	"context"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// deleteClaim deletes the claim that has the name for which a volume is reserved. It does not wait for the
// claim's pods, whose controllers would replace them for ever. They keep their mounts until they are evicted,
// and their node releases the former volume only then.
func (c *controller) deleteClaim(ctx context.Context, s *store.Snapshot, f facts) error {
	claim := f.claim
	former, err := claims.VolumeOf(claim, func(name string) (*volume, error) { return getVolume(s, name) })
	if err == nil && !metav1.HasAnnotation(former.ObjectMeta, claims.Replaced) {
		marked := former.DeepCopy()
		metav1.SetMetaDataAnnotation(&marked.ObjectMeta, claims.Replaced, "true")
		if _, err := c.write.Update(ctx, marked); err != nil {
			return fmt.Errorf("mark volume %s as replaced: %w", former.Name, err)
		}
	}
	switch {
	case claim.DeletionTimestamp == nil:
		key := api.Key{Resource: claimsResource, Namespace: claim.Namespace, Name: claim.Name}
		err = c.write.Delete(ctx, key, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &claim.UID}})
	case slices.Contains(claim.Finalizers, claims.Finalizer):
		next := claim.DeepCopy()
		next.Finalizers = slices.DeleteFunc(next.Finalizers, func(name string) bool { return name == claims.Finalizer })
		_, err = c.write.Update(ctx, next)
	default:
		err = fmt.Errorf("it has the finalizers %q", claim.Finalizers)
	}
	if apierr.IgnoreNotFound(err) != nil {
		return fmt.Errorf("delete the present claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	return errWaiting
}
