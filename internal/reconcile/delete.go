package reconcile

import (
	"context"
	"errors"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// DeleteAll deletes objects concurrently, so that the deletions are batched into shared Raft log
// entries. It skips objects whose deletion has begun, and objects that were deleted or changed
// since they were read.
func DeleteAll(ctx context.Context, w Writer, list []*api.Record) error {
	errs := make([]error, len(list))
	background := metav1.DeletePropagationBackground
	Each(ctx, len(list), func(i int) {
		r := list[i]
		if r.Index.Deleting {
			return
		}
		o := metav1.DeleteOptions{PropagationPolicy: &background, Preconditions: metav1.NewUIDPreconditions(r.UID)}
		if err := w.Delete(ctx, r.Key, o); !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrConflict) {
			errs[i] = err
		}
	})
	return errors.Join(errs...)
}
