package workload

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
)

// changedPod is a Writer for a pod that has changed since it was read.
type changedPod struct {
	reconcile.Writer
	statusErr error
	deleted   bool
}

func (c *changedPod) UpdateStatus(_ context.Context, obj api.Object) (api.Object, error) {
	if obj.GetResourceVersion() != "" {
		return nil, apierr.ErrConflict
	}
	return obj, c.statusErr
}

func (c *changedPod) Delete(context.Context, api.Key, metav1.DeleteOptions) error {
	c.deleted = true
	return nil
}

func TestStatusPreventsNoForcedDeletion(t *testing.T) {
	for _, statusErr := range []error{nil, apierr.ErrInvalid} {
		w := &changedPod{statusErr: statusErr}
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", UID: "u", ResourceVersion: "1"}}
		if err := ForceDelete(t.Context(), w, p, ""); err != nil || !w.deleted {
			t.Errorf("the status write returns %v: deleted %v, error %v; want a deletion", statusErr, w.deleted, err)
		}
	}
}
