package reconcile

import (
	"context"
	"errors"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// atOnce bounds the concurrent deletions of DeleteAll.
const atOnce = 64

// DeleteAll deletes objects concurrently, so that the deletions are batched into shared Raft log
// entries. It skips objects whose deletion has begun, and objects that were deleted or changed
// since they were read.
func DeleteAll(ctx context.Context, w Writer, list []*api.Record) error {
	slots := make(chan struct{}, atOnce)
	errs := make([]error, len(list))
	background := metav1.DeletePropagationBackground
	var group sync.WaitGroup
	for i, r := range list {
		if r.Index.Deleting {
			continue
		}
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			o := metav1.DeleteOptions{PropagationPolicy: &background, Preconditions: metav1.NewUIDPreconditions(r.UID)}
			if err := w.Delete(ctx, r.Key, o); !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrConflict) {
				errs[i] = err
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}
