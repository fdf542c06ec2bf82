package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// deleteClaim deletes the claim that has the name for which a volume is reserved. It does not wait for the
// claim's pods, whose controllers would replace them for ever. They keep their mounts until they are evicted,
// and their node releases the former volume only then.
func (c *controller) deleteClaim(ctx context.Context, s *store.Snapshot, o observation) error {
	claim := o.claim
	if claim.DeletionTimestamp == nil {
		if err := c.write.CheckRecreate(ctx, requestedClaim(o)); err != nil {
			return finalIfRefused(fmt.Errorf("claim %s stays as it is, because it could not be created again: %w", claim.Name, err))
		}
	}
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
		err = fmt.Errorf("it has the finalizers %q: start their controllers, or remove the finalizers from the claim", claim.Finalizers)
	}
	if apierr.IgnoreNotFound(err) != nil {
		return fmt.Errorf("delete the present claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	return errWaiting
}

// stranded returns the pods that are to be evicted because an undelete has deleted their claim. It leaves
// their successors out, which get the undeleted data.
func stranded(o observation) []*corev1.Pod {
	t := o.transfer
	if t.Kind != claims.Undelete || !t.Evict {
		return nil
	}
	// As long as the former claim is not deleted, the writes of its pods are safe.
	claimIntact := o.claim != nil && o.claim.UID == t.Replaces && o.claim.DeletionTimestamp == nil
	deletionPending := t.State == claims.Replacing && claimIntact
	if t.State == claims.Undeleting || deletionPending {
		return nil
	}
	var pods []*corev1.Pod
	for _, pod := range o.pods {
		hadClaim := t.State == claims.Replacing || slices.Contains(t.Users, pod.UID)
		misplaced := ownClaim(o) != nil && pod.Spec.NodeName != claims.LocalNode(o.volume) // scheduled for the former volume
		usesFormerVolume := hadClaim || misplaced
		evictable := pod.DeletionTimestamp == nil && metav1.GetControllerOf(pod) != nil
		if usesFormerVolume && evictable {
			pods = append(pods, pod)
		}
	}
	return pods
}

// evictStranded evicts the stranded pods after a step has failed, because their writes would go to the trash.
// It returns the failure, which is not final while such a pod is left.
func (c *controller) evictStranded(ctx context.Context, o observation, failure error) error {
	if o.transfer.State == claims.Evicting && !errors.As(failure, &finalError{}) { // the step has just tried
		return failure
	}
	if err := c.evict(ctx, o, stranded(o)); err != nil {
		return fmt.Errorf("%s; %w", failure.Error(), err)
	}
	return failure
}
