package reconcile

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// NodeExists reports whether the cluster has a Node of this name. It does not decode the Node.
func NodeExists(s *store.Snapshot, name string) bool {
	_, exists := s.Get(api.Key{Resource: "nodes", Name: name})
	return exists
}
