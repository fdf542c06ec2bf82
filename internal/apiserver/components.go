package apiserver

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// componentWait bounds the wait for the components' status.
const componentWait = 3 * time.Second

// components serves componentstatuses, under Kubernetes' names for the control
// plane components. The components are parts of controld, and the controllers and
// the scheduler run on the leader. So all count as healthy if a majority confirms
// the leader.
func components(st store.Store) Computed {
	names := []string{"controller-manager", "etcd-0", "scheduler"}
	return Computed{
		Get: func(ctx context.Context, _ api.User, t api.Target) (api.Object, error) {
			for _, name := range names {
				if name == t.Name {
					return component(ctx, st, name), nil
				}
			}
			return nil, apierr.NotFound("componentstatuses", t.Name)
		},
		List: func(ctx context.Context, _ api.User, _ api.Target, _ api.Selection) ([]api.Object, error) {
			out := make([]api.Object, len(names))
			first := component(ctx, st, names[0])
			for i, name := range names {
				c := first.DeepCopy()
				c.Name = name
				out[i] = c
			}
			return out, nil
		},
	}
}

func component(ctx context.Context, st store.Store, name string) *corev1.ComponentStatus {
	ctx, cancel := context.WithTimeout(ctx, componentWait)
	defer cancel()
	c := corev1.ComponentCondition{Type: corev1.ComponentHealthy, Status: corev1.ConditionTrue, Message: "ok"}
	if _, err := st.Snapshot(ctx, store.At{Level: store.Linearizable}); err != nil {
		c.Status = corev1.ConditionFalse
		c.Message = ""
		c.Error = err.Error()
	}
	return &corev1.ComponentStatus{ObjectMeta: metav1.ObjectMeta{Name: name}, Conditions: []corev1.ComponentCondition{c}}
}
