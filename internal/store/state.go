package store

import (
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/level"
)

// state holds the records by key, and indexes by owner and by field value.
type state struct {
	revision uint64
	level    level.Level
	records  tree[*api.Record]
	owned    tree[entry]
	fields   tree[entry]
}

// entry is a record in an index, ordered by value and then by key.
type entry struct {
	value  string
	record *api.Record
}

func newState() state {
	return state{
		level:   level.Base,
		records: newTree(func(a, b *api.Record) int { return compareKeys(&a.Key, &b.Key) }),
		owned:   newTree(compareEntries),
		fields:  newTree(compareEntries),
	}
}

func (s *state) freeze() state {
	return state{s.revision, s.level, s.records.freeze(), s.owned.freeze(), s.fields.freeze()}
}

func (s state) thaw() state {
	return state{s.revision, s.level, s.records.thaw(), s.owned.thaw(), s.fields.thaw()}
}

func compareKeys(a, b *api.Key) int {
	if c := strings.Compare(a.Resource, b.Resource); c != 0 {
		return c
	}
	if c := strings.Compare(a.Namespace, b.Namespace); c != 0 {
		return c
	}
	return strings.Compare(a.Name, b.Name)
}

func compareEntries(a, b entry) int {
	if c := strings.Compare(a.value, b.value); c != 0 {
		return c
	}
	return compareKeys(&a.record.Key, &b.record.Key)
}

// indexedField is the only field with an index: it finds the pods of a node.
const (
	indexedResource = "pods"
	indexedField    = "spec.nodeName"
)

const endpointSlices = "endpointslices.discovery.k8s.io"

// indexedValue returns a record's value in state.fields: the node of a pod, or the service of an
// EndpointSlice.
func indexedValue(r *api.Record) (value string, ok bool) {
	switch r.Resource {
	case indexedResource:
		return r.Index.Fields.Get(indexedField), true
	case endpointSlices:
		return r.Namespace + "/" + r.Index.Labels["kubernetes.io/service-name"], true
	}
	return "", false
}

func (s *state) get(key api.Key) *api.Record {
	r, _ := s.records.find(func(r *api.Record) int { return compareKeys(&key, &r.Key) })
	return r
}

// put stores a record in place of old, which may be nil.
func (s *state) put(r, old *api.Record) {
	s.records.put(r)
	if r.Key == levelKey {
		s.level = levelOf(r)
	}
	if old != nil {
		for _, uid := range old.Index.Owners {
			if !slices.Contains(r.Index.Owners, uid) {
				s.owned.delete(entry{uid, old})
			}
		}
	}
	for _, uid := range r.Index.Owners {
		s.owned.put(entry{uid, r})
	}
	value, ok := indexedValue(r)
	if !ok {
		return
	}
	if old != nil {
		if was, _ := indexedValue(old); was != value {
			s.fields.delete(entry{was, old})
		}
	}
	s.fields.put(entry{value, r})
}

// delete removes an existing record.
func (s *state) delete(old *api.Record) {
	s.records.delete(old)
	if old.Key == levelKey {
		s.level = level.Base
	}
	for _, uid := range old.Index.Owners {
		s.owned.delete(entry{uid, old})
	}
	if value, ok := indexedValue(old); ok {
		s.fields.delete(entry{value, old})
	}
}

// undo reverts an event.
func (s *state) undo(e Event) {
	switch {
	case e.Old == nil:
		s.delete(e.New)
	default:
		s.put(e.Old, e.New)
	}
}

// meets reports whether the current record, or nil, satisfies the condition of a change.
func meets(c Change, current *api.Record) bool {
	if c.If.Absent {
		return current == nil
	}
	if current == nil {
		return c.Op == Put && !c.If.namesRecord()
	}
	revisionMatches := c.If.Revision == 0 || c.If.Revision == current.Revision
	uidMatches := c.If.UID == "" || c.If.UID == current.UID
	return revisionMatches && uidMatches
}
