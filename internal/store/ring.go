package store

import (
	"sort"

	"github.com/wherry-project/wherry/internal/api"
)

// ring holds the recent events, numbered consecutively. Limits apply to the number of events and to
// the size of the records that only the ring still references.
type ring struct {
	maxEvents, maxBytes int

	events []Event // circular; its length is a power of two
	first  uint64  // number of the oldest event kept
	next   uint64  // number of the next event
	bytes  int
	// floor is the revision after which the ring is complete.
	floor uint64
	// start is the floor at which the ring was filled. dropped has the revision of each resource's newest event that has
	// been dropped since.
	start   uint64
	dropped map[string]uint64
	// epoch increases when the ring is refilled and the numbers refer to other events.
	epoch uint64
}

// eventBytes is the estimated memory of an event without its old record.
const eventBytes = 64

// costOf leaves out the new record, which belongs to the state or is the old record of a later event.
func costOf(e Event) int { return eventBytes + memoryOf(e.Old) }

// Memory estimates the bytes that an event retains while it waits in a queue. The new record counts too, because a decrypted record
// is a copy.
func (e Event) Memory() int { return eventBytes + memoryOf(e.Old) + memoryOf(e.New) }

// memoryOf estimates the bytes of a record, which may be nil.
func memoryOf(r *api.Record) int {
	if r == nil {
		return 0
	}
	const labelBytes = 64 // a label's entry in the index, apart from its text
	return 256 + r.Len() + labelBytes*len(r.Index.Labels)
}

func (r *ring) at(number uint64) *Event {
	return &r.events[number&uint64(len(r.events)-1)]
}

func (r *ring) add(e Event) {
	if n := r.next - r.first; int(n) == len(r.events) {
		r.grow()
	}
	*r.at(r.next) = e
	r.next++
	r.bytes += costOf(e)
	for r.overfull() {
		r.dropOldest()
	}
}

// overfull reports whether the oldest event has to go. A single event may exceed maxBytes, or no watcher would see it.
func (r *ring) overfull() bool {
	n := int(r.next - r.first)
	if n > r.maxEvents {
		return true
	}
	return n > 1 && r.bytes > r.maxBytes
}

// compact drops the events up to and including a revision.
func (r *ring) compact(revision uint64) {
	for r.first < r.next && r.at(r.first).Revision <= revision {
		r.dropOldest()
	}
}

func (r *ring) dropOldest() {
	old := r.at(r.first)
	r.floor = old.Revision
	if r.dropped == nil {
		r.dropped = map[string]uint64{}
	}
	r.dropped[old.Key().Resource] = old.Revision
	r.bytes -= costOf(*old)
	*old = Event{}
	r.first++
}

func (r *ring) grow() {
	bigger := make([]Event, max(256, 2*len(r.events)))
	for n := r.first; n < r.next; n++ {
		bigger[n&uint64(len(bigger)-1)] = *r.at(n)
	}
	r.events = bigger
}

// reset empties the ring, which from now on starts after revision floor. Readers of the old events
// have to find their position by revision.
func (r *ring) reset(floor uint64) {
	r.events = nil
	r.bytes = 0
	r.floor = floor
	r.start = floor
	r.dropped = nil
	r.first = 0
	r.next = 0
	r.epoch++
}

// floorOf returns the revision after which the ring has all events of a resource, or of all resources if resource is empty.
func (r *ring) floorOf(resource string) uint64 {
	if resource == "" {
		return r.floor
	}
	return max(r.start, r.dropped[resource])
}

// after returns the number of the first event after a revision.
func (r *ring) after(revision uint64) uint64 {
	n := sort.Search(int(r.next-r.first), func(i int) bool {
		return r.at(r.first+uint64(i)).Revision > revision
	})
	return r.first + uint64(n)
}
