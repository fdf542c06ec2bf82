package problems

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// eventIndex has the Events for each query, the newest last.
type eventIndex map[eventQuery][]*api.Record

// eventQuery selects the Events about one object.
type eventQuery struct {
	// namespace is that of the Event. Users of other namespaces can name any UID in their Events.
	namespace string
	uid       string
	// filter is the reason of a Warning, or anyEvent.
	filter string
}

const anyEvent = ""

func indexEvents(snap *store.Snapshot) eventIndex {
	index := eventIndex{}
	for r := range snap.Scan(events, "", api.Key{}) {
		fields := r.Index.Fields
		filters := []string{anyEvent}
		if fields.Get("type") != corev1.EventTypeNormal { // the BackOff of a pull must not hide that of a crash
			filters = append(filters, fields.Get("reason"))
		}
		for _, filter := range filters {
			query := eventQuery{namespace: r.Namespace, uid: fields.Get("involvedObject.uid"), filter: filter}
			index[query] = append(index[query], r)
		}
	}
	for _, list := range index {
		slices.SortStableFunc(list, func(a, b *api.Record) int { return cmp.Compare(a.Revision, b.Revision) })
	}
	return index
}

// eventLife returns for how long an Event describes the present. Warnings are stored for a week, but their
// sources repeat them while the trouble lasts, most of them at least every ten minutes.
func eventLife(reason string) time.Duration {
	if reason == "CertificateFailed" || reason == "RestoreFailed" { // the next attempt may come a day later
		return 25 * time.Hour
	}
	return 15 * time.Minute
}

// event returns the newest Event about an object if it still describes the present, and otherwise an empty
// Event. filter is the reason of a Warning, or anyEvent.
func (s *search) event(obj metav1.Object, filter string) *corev1.Event {
	query := eventQuery{
		namespace: cmp.Or(obj.GetNamespace(), metav1.NamespaceDefault),
		uid:       string(obj.GetUID()),
		filter:    filter,
	}
	return s.newestEvents.get(query, func() *corev1.Event { return s.readEvent(obj, query) })
}

// readEvent is event without the cache.
func (s *search) readEvent(obj metav1.Object, query eventQuery) *corev1.Event {
	for _, r := range slices.Backward(s.events()[query]) {
		e := get[*corev1.Event](s, r.Key)
		if e == nil || !mayKnow(s, e.Source, obj, query.filter) {
			continue // a forged Event must not hide a true one
		}
		if s.recent(lastSeen(e), eventLife(e.Reason)) {
			return withShortMessage(e)
		}
		break
	}
	return &corev1.Event{}
}

// withShortMessage returns a copy of an Event. A user's message may fill the whole object, and thousands of findings may quote it.
func withShortMessage(e *corev1.Event) *corev1.Event {
	const maxMessage = 1024 // as in the Events that Wherry writes
	short := *e
	short.Message = messages.ShortenBytes(e.Message, maxMessage)
	return &short
}

// mayKnow reports whether the node that has written an Event, if any, can know about the object. A node can name any UID.
func mayKnow(s *search, source corev1.EventSource, obj metav1.Object, filter string) bool {
	if source.Component == routing.Name { // root on a node has ingressd's token
		return filter == "CertificateFailed"
	}
	node := source.Host
	if source.Component != "kubelet" || node == "" {
		return true
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		return o.Spec.NodeName == node
	case *corev1.PersistentVolumeClaim:
		v := boundVolume(s, o)
		if v == nil {
			return false
		}
		copies, _ := claims.ReplicationOf(v)
		return claims.Home(v) == "" || slices.Contains([]string{claims.Home(v), claims.LocalNode(v), copies.Secondary}, node)
	default:
		return false
	}
}

// lastSeen returns when an Event last occurred, whichever of the two APIs of Events has written it.
func lastSeen(e *corev1.Event) time.Time {
	last := wallclock.Later(e.LastTimestamp.Time, e.EventTime.Time)
	if e.Series != nil {
		return wallclock.Later(last, e.Series.LastObservedTime.Time)
	}
	return last
}
