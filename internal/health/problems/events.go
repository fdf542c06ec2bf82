package problems

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// eventIndex has the newest Event for each query.
type eventIndex map[eventQuery]*api.Record

// eventQuery selects the Events about one object.
type eventQuery struct {
	// namespace is that of the Event. Users of other namespaces can name any UID in their Events.
	namespace string
	uid       string
	// filter is a type, a reason, or anyEvent.
	filter string
}

const anyEvent = ""

func indexEvents(snap *store.Snapshot) eventIndex {
	index := eventIndex{}
	for r := range snap.Scan(events, "", api.Key{}) {
		fields := r.Index.Fields
		for _, filter := range []string{anyEvent, fields.Get("type"), fields.Get("reason")} {
			query := eventQuery{namespace: r.Namespace, uid: fields.Get("involvedObject.uid"), filter: filter}
			if index[query] == nil || index[query].Revision <= r.Revision {
				index[query] = r
			}
		}
	}
	return index
}

// event returns the newest Event about an object, or an empty Event. filter is a type, a reason, or anyEvent.
func (s *search) event(obj metav1.Object, filter string) *corev1.Event {
	query := eventQuery{
		namespace: cmp.Or(obj.GetNamespace(), metav1.NamespaceDefault),
		uid:       string(obj.GetUID()),
		filter:    filter,
	}
	r := s.events()[query]
	if r == nil {
		return &corev1.Event{}
	}
	return cmp.Or(get[*corev1.Event](s, r.Key), &corev1.Event{})
}

// warning returns the newest Warning about an object, or an empty Event.
func (s *search) warning(obj metav1.Object) *corev1.Event {
	return s.event(obj, corev1.EventTypeWarning)
}
