package controllers_test

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestOlderNodeEndsTheOutageAtOnce updates a workload on a node that does not know the request for a snapshot.
func TestOlderNodeEndsTheOutageAtOnce(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.fail(apierr.New(apierr.ErrMethodNotAllowed, "unknown method TakeSnapshot"), nil)
		w.setImage("good:2")
		w.run(10 * time.Second)
		w.wantPods("good:1")
		w.wantRecord("upgrade its noded")
	})
}

// TestOldVersionForDataRestoredByHand follows the manual: the request comes while the workload has no pods.
func TestOldVersionForDataRestoredByHand(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		w.update("good:2")
		w.scale(0)
		w.run(5 * time.Second)
		w.disks.locked(func() {
			for volume := range w.disks.volumes {
				w.disks.volumes[volume] = "v1"
			}
		})
		w.setImage("good:1")
		w.run(5 * time.Second)
		w.wantRecord(`"downgrade":true`)
		w.request(rollback.Proceed, w.record().Delay.Revision)
		w.run(5 * time.Second)
		w.scale(1)
		w.run(10 * time.Second)
		w.want("good:1", rollback.Complete, "v1")
	})
}
