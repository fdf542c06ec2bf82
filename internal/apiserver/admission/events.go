package admission

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// The sizes of the Events in a namespace with a quota from which their writer can add no more.
const (
	maxClientEventBytes = 8 << 20
	// maxOwnEventBytes is for Wherry's components. A client can name them as its source, but then fills only half of their room.
	maxOwnEventBytes = 2 * maxClientEventBytes
)

// nodeComponent is the source of all Events of nodes.
const nodeComponent = "kubelet"

// admitEvent keeps an editor from filling the store with Events, which no quota counts. Concurrent writes may exceed
// the limit, so each Event must be small.
func admitEvent(r *Request, e *corev1.Event) error {
	if r.Snapshot.Count(quotas, e.Namespace) == 0 {
		return nil
	}
	growsBeyondFreeMemory := excessMemory(e) > excessMemory(r.Old)
	if growsBeyondFreeMemory {
		return apierr.Forbidden(eventsObject, e.Name, fmt.Errorf(
			"an Event in a namespace with a ResourceQuota may take %d KiB of memory: shorten its message or its metadata", freeMemory>>10))
	}
	old, isUpdate := r.Old.(*corev1.Event)
	staysWithItsWriter := isUpdate && e.Source == old.Source && e.ReportingController == old.ReportingController && e.Type == old.Type
	if staysWithItsWriter && sizeWithoutVersion(e) <= sizeWithoutVersion(old) {
		return nil
	}
	return CheckRoomForEvents(r.Snapshot, e.Namespace, EventWriter{User: r.User, Node: r.Node}, IsAlarm(e.Type, e.Source.Component))
}

func sizeWithoutVersion(e *corev1.Event) int { return e.Size() - len(e.ResourceVersion) }

// IsAlarm reports whether a controller's Event may be the only sign of a problem. Such Events have room of their own, because a node can
// cause the others without end, by deleting its pods.
func IsAlarm(eventType, source string) bool {
	return eventType == corev1.EventTypeWarning && source != corev1.DefaultSchedulerName
}

// EventWriter is the sender of Events. Node is its name if User is a node.
type EventWriter struct {
	User api.User
	Node string
}

// CheckRoomForEvents returns an error if a namespace has a quota, and too many Events that count against w. isAlarm describes the
// new Event, see IsAlarm.
func CheckRoomForEvents(s *store.Snapshot, namespace string, w EventWriter, isAlarm bool) error {
	if s.Count(quotas, namespace) == 0 {
		return nil
	}
	limit := maxClientEventBytes
	if w.isComponent() {
		limit = maxOwnEventBytes
	}
	all := eventBytes(s, namespace, func(*api.Record) bool { return true })
	if all < limit { // spares most writes the decoding of Events
		return nil
	}
	charged := eventBytes(s, namespace, func(e *api.Record) bool { return w.isChargedFor(s, e, isAlarm) })
	if charged < limit {
		return nil
	}
	return apierr.Forbidden(eventsObject, "", fmt.Errorf(
		"a namespace with a ResourceQuota may have %d MiB of Events: delete some, or wait until they expire", limit>>20))
}

func eventBytes(s *store.Snapshot, namespace string, counts func(*api.Record) bool) (size int) {
	for stored := range s.Scan(eventsObject, namespace, api.Key{}) {
		if counts(stored) {
			size += stored.Len()
		}
	}
	return size
}

// isComponent reports whether w is a node, ingressd or a controller.
func (w EventWriter) isComponent() bool {
	return w.Node != "" || w.User.Name == ingressdUser || w.User.InProcess
}

// isChargedFor reports whether a stored Event counts against w. Some problems are known only from Events. So each node, ingressd and
// the controllers have room of their own, and root on one node cannot silence the others.
func (w EventWriter) isChargedFor(s *store.Snapshot, stored *api.Record, isAlarm bool) bool {
	source := stored.Index.Fields.Get("source")
	switch {
	case w.Node != "":
		if source != nodeComponent {
			return false
		}
		e, err := store.Decode[*corev1.Event](s, stored)
		return err != nil || e.Source.Host == w.Node
	case w.User.Name == ingressdUser:
		return source == routing.Name
	case w.User.InProcess:
		isControllers := source != nodeComponent && source != routing.Name
		return isControllers && IsAlarm(stored.Index.Fields.Get("type"), source) == isAlarm
	default:
		return true // a client can name any source
	}
}
