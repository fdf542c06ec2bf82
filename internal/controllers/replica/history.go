package replica

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// history is what a leader remembers of a volume. A new leader begins anew, so it acts later but never earlier.
type history struct {
	// record has been unchanged since recordSince.
	record      replicas.Record
	recordSince time.Time
	// progress has been unchanged since progressSince.
	progress      progress
	progressSince time.Time
}

// progress describes the way to a second replica. It leaves the epoch out, because attempts to join are no progress.
type progress struct {
	primary, secondary string
	// serving means that the primary can send its data, and mirrored that the secondary is ready and in sync.
	serving, mirrored bool
	percent           uint8
}

// observe returns the history of a volume, brought up to date. old is the zero value at first.
func (c *cluster) observe(v *volume, old history) history {
	h := old
	h.record = v.Record
	h.progress = progress{primary: v.Primary, secondary: v.Secondary, serving: c.serving(v), mirrored: v.InSync && c.ready(v.Secondary)}
	h.progress.percent, _ = v.resync()
	if h.record != old.record {
		h.recordSince = c.now
	}
	if h.progress != old.progress {
		h.progressSince = c.now
	}
	return h
}

// serving reports whether the primary works, as far as the control plane knows.
func (c *cluster) serving(v *volume) bool {
	return v.Unverified == 0 && c.ready(v.Primary) && !v.broken() && !v.demoted()
}

// stalled returns for how long a volume has made no progress towards a second replica. It is 0 for a volume that has the replica.
func (c *cluster) stalled(v *volume) time.Duration {
	if v.progress.mirrored {
		return 0
	}
	return c.now.Sub(v.progressSince)
}

// event is a Kubernetes Event about a claim.
type event struct{ kind, reason, message string }

// eventOf returns the Event about the change from one record to another, if there is any. old is the zero value if it is unknown.
func eventOf(old, r replicas.Record) (event, bool) {
	switch {
	case old.Primary == "", r.Unverified != 0:
		return event{}, false
	case r.Primary != old.Primary:
		return event{corev1.EventTypeNormal, "FailedOver", fmt.Sprintf("Node %s has taken over from node %s", r.Primary, old.Primary)}, true
	case r.Secondary == "":
		return event{}, false
	case r.Secondary != old.Secondary && old.Secondary != "":
		return event{corev1.EventTypeNormal, "ReplicaReplaced",
			fmt.Sprintf("Node %s gets the second copy instead of node %s", r.Secondary, old.Secondary)}, true
	case old.InSync && !r.InSync:
		return event{corev1.EventTypeWarning, "ReplicaLost",
			fmt.Sprintf("The copy on node %s is out of sync, and node %s continues alone", r.Secondary, r.Primary)}, true
	case !old.InSync && r.InSync:
		return event{corev1.EventTypeNormal, "ReplicaInSync",
			fmt.Sprintf("The copies on nodes %s and %s are in sync", r.Primary, r.Secondary)}, true
	}
	return event{}, false
}
