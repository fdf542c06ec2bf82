package store

import (
	"fmt"
	"iter"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Get returns a decoded object, which is shared and read-only. If it does not exist, the error is
// of kind apierr NotFound.
func Get[T api.Object](s *Snapshot, key api.Key) (T, error) {
	r, ok := s.Get(key)
	if !ok {
		var none T
		return none, apierr.NotFound(key.Resource, key.Name)
	}
	return Decode[T](s, r)
}

// Lookup returns a decoded object, which is shared and read-only. It returns nil if the object does
// not exist or cannot be decoded.
func (s *Snapshot) Lookup(key api.Key) api.Object {
	obj, err := Get[api.Object](s, key)
	if err != nil {
		return nil
	}
	return obj
}

// Decode returns the object of a record, which is shared and read-only.
func Decode[T api.Object](s *Snapshot, r *api.Record) (T, error) {
	var none T
	obj, err := s.codec.Decode(r)
	if err != nil {
		return none, err
	}
	t, ok := obj.(T)
	if !ok {
		return none, fmt.Errorf("decode %s: it is a %T, not a %T", r.Key, obj, none)
	}
	return t, nil
}

// List returns the decoded objects of a resource in order, in one namespace or, if namespace is
// empty, in all. They are shared and read-only.
func List[T api.Object](s *Snapshot, resource, namespace string) ([]T, error) {
	return decodeAll[T](s, s.Scan(resource, namespace, api.Key{}))
}

// Owned returns the decoded objects of a resource that are in a namespace and have uid among their owners.
func Owned[T api.Object](s *Snapshot, namespace, uid, resource string) ([]T, error) {
	return decodeAll[T](s, s.OwnedBy(namespace, uid, resource))
}

func decodeAll[T api.Object](s *Snapshot, records iter.Seq[*api.Record]) ([]T, error) {
	var out []T
	for r := range records {
		t, err := Decode[T](s, r)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	return out, nil
}
