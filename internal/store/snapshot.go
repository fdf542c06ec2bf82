package store

import (
	"iter"

	"github.com/wherry-project/wherry/internal/api"
)

// Snapshot is the immutable state at one revision. Any number of goroutines may read it without a
// lock, for any length of time.
type Snapshot struct {
	state  state
	codec  *api.Codec
	opener *opener
}

// Revision returns the revision of the last command in the snapshot.
func (s *Snapshot) Revision() uint64 { return s.state.revision }

// Codec returns the codec that decodes the snapshot's records.
func (s *Snapshot) Codec() *api.Codec { return s.codec }

// With returns a copy of the snapshot that also has the given records, for a dry run. The store does not change.
func (s *Snapshot) With(records []*api.Record) *Snapshot {
	state := s.state.thaw()
	for _, r := range records {
		state.put(r, state.get(r.Key))
	}
	return &Snapshot{state: state.freeze(), codec: s.codec, opener: s.opener}
}

// Get returns one record, which is shared and read-only.
func (s *Snapshot) Get(key api.Key) (*api.Record, bool) {
	r := s.opener.open(s.state.get(key))
	return r, r != nil
}

// Scan returns the records of a resource, ordered by namespace and name, in one namespace or, if
// namespace is empty, in all. If after is not zero, the scan starts after its namespace and name.
func (s *Snapshot) Scan(resource, namespace string, after api.Key) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		at := atLeast(resource, namespace)
		if after != (api.Key{}) {
			after.Resource = resource
			if begin := (api.Key{Resource: resource, Namespace: namespace}); compareKeys(&after, &begin) >= 0 {
				at = func(r *api.Record) bool { return compareKeys(&r.Key, &after) > 0 }
			}
		}
		s.state.records.from(at, func(r *api.Record) bool {
			return r.Resource == resource && selects(namespace, r.Namespace) && yield(s.opener.open(r))
		})
	}
}

// Count returns the number of records that Scan would return.
func (s *Snapshot) Count(resource, namespace string) int {
	// Appending a zero byte gives the smallest string after a name or namespace.
	end := atLeast(resource+"\x00", "")
	if namespace != "" {
		end = atLeast(resource, namespace+"\x00")
	}
	return s.state.records.rank(end) - s.state.records.rank(atLeast(resource, namespace))
}

// Resources returns the resources that have records, in order.
func (s *Snapshot) Resources() iter.Seq[string] {
	return func(yield func(string) bool) {
		for last := ""; ; {
			var next string
			s.state.records.from(atLeast(last, ""), func(r *api.Record) bool {
				next = r.Resource
				return false
			})
			if next == "" || !yield(next) {
				return
			}
			last = next + "\x00"
		}
	}
}

// OwnedBy returns the records in a namespace that have uid among their owners. An empty namespace or resource stands for all.
// Pass the owner's namespace: a tenant of any other namespace can name the owner too.
func (s *Snapshot) OwnedBy(namespace, uid, resource string) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		s.ascend(&s.state.owned, uid, resource, func(r *api.Record) bool {
			foreign := namespace != "" && r.Namespace != namespace
			return foreign || yield(r)
		})
	}
}

// ByField returns the records of a resource whose indexed field has the given value. Only
// spec.nodeName of pods has an index; for other fields, it scans the resource.
func (s *Snapshot) ByField(resource, field, value string) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		if resource == indexedResource && field == indexedField {
			s.ascend(&s.state.fields, value, resource, yield)
			return
		}
		for r := range s.Scan(resource, "", api.Key{}) {
			if r.Index.Fields.Get(field) == value && !yield(r) {
				return
			}
		}
	}
}

// EndpointSlices returns the EndpointSlices whose label names the service, from an index.
func (s *Snapshot) EndpointSlices(namespace, service string) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		s.ascend(&s.state.fields, namespace+"/"+service, endpointSlices, yield)
	}
}

// ascend yields the records of an index with the given value, of one resource or of all.
func (s *Snapshot) ascend(index *tree[entry], value, resource string, yield func(*api.Record) bool) {
	begin := entry{value, &api.Record{Key: api.Key{Resource: resource}}}
	index.from(
		func(e entry) bool { return compareEntries(e, begin) >= 0 },
		func(e entry) bool {
			return e.value == value && selects(resource, e.record.Resource) && yield(s.opener.open(e.record))
		})
}

// selects reports whether a value is the wanted one. An empty wanted selects every value.
func selects(wanted, value string) bool { return wanted == "" || wanted == value }

func atLeast(resource, namespace string) func(*api.Record) bool {
	key := api.Key{Resource: resource, Namespace: namespace}
	return func(r *api.Record) bool { return compareKeys(&r.Key, &key) >= 0 }
}
