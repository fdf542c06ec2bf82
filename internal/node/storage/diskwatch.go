package storage

import (
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// remindEvery is how often the Event about a lasting problem is repeated, so that it does not expire.
const remindEvery = 30 * time.Minute

// diskWatch reports a missing disk and a large trash. Only the loop of Storage.Run uses it.
type diskWatch struct {
	node          string
	local         *local.Driver
	events        Events
	statusChanged wake.Signal
	log           *slog.Logger

	// lastReason is the problem that remind has last found, or "", and lastAt is when it was reported.
	lastReason string
	lastAt     time.Time
}

// problem returns the reason and the message of the Event about the disk of the volumes, or "".
func (w *diskWatch) problem() (reason, message string) {
	if err := w.local.Ready(); err != nil {
		return "VolumeDirMissing", err.Error()
	}
	if size, over := w.local.Trash.Oversized(); over {
		return "VolumeTrashLarge", fmt.Sprintf("deleted volumes use %s, more than volume-trash-size: they stay until their time is over "+
			"or the space is needed, and `wherry volume purge` removes them now", quantity(size))
	}
	return "", ""
}

// remind records an Event while the disk of the volumes has a problem.
func (w *diskWatch) remind() {
	reason, message := w.problem()
	if reason != w.lastReason {
		w.statusChanged.Send()
	} else if time.Since(w.lastAt) < remindEvery {
		return
	}
	if reason != "" {
		faults.Unlisted(w.log).Warn("the disk of the volumes needs attention", "reason", reason, "problem", message)
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: w.node, UID: types.UID(w.node)}}
		w.events.Event(node, corev1.EventTypeWarning, reason, message)
	}
	w.lastReason = reason
	w.lastAt = time.Now()
}
