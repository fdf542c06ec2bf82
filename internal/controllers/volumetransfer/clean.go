package volumetransfer

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/volumedata"
	"github.com/wherry-project/wherry/internal/store"
)

// clean moves the obsolete copies of a volume to the trash of their nodes. After a restore of the control
// plane, or a cancelled move, a copy that seems obsolete may be the newest.
func (c *controller) clean(ctx context.Context, s *store.Snapshot, v *volume) error {
	if err := c.checkHome(ctx, v); err != nil {
		return err
	}
	for _, node := range claims.CopiesOf(v) {
		if node == claims.Home(v) || !nodeExists(s, node) {
			continue
		}
		if err := c.discard(ctx, node, v); err != nil {
			return err
		}
	}
	return c.record(ctx, v, func(v *volume) *volume {
		next := v.DeepCopy()
		claims.SetCopies(next, nil)
		return next
	})
}

func (c *controller) discard(ctx context.Context, node string, v *volume) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.node(node).Discard(ctx, claims.Renamed(v, claims.MovedSuffix))
}

// checkHome returns an error if the data of a volume are missing on its node, so that a copy may be the
// only one.
func (c *controller) checkHome(ctx context.Context, v *volume) error {
	if v.DeletionTimestamp != nil || !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
		return nil
	}
	found, err := c.look(ctx, claims.Home(v), v.Name, callTimeout)
	if err != nil || found != volumedata.Absent {
		return err
	}
	err = fmt.Errorf("node %s does not have the volume's data: keeping the copies on other nodes", claims.Home(v))
	c.events.Event(v, corev1.EventTypeWarning, "VolumeDataMissing", err.Error())
	return err
}
