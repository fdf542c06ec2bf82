package reconcile

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// KeysWhere returns the keys of a resource's objects that want accepts, in all namespaces. It skips records that cannot be decoded.
func KeysWhere[T api.Object](s *store.Snapshot, resource string, want func(T) bool) []Key {
	var keys []Key
	for r := range s.Scan(resource, "", api.Key{}) {
		if obj, err := store.Decode[T](s, r); err == nil && want(obj) {
			keys = append(keys, KeyOf(r))
		}
	}
	return keys
}
