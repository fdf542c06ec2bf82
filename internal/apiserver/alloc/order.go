package alloc

import (
	"math/rand/v2"

	"github.com/wherry-project/wherry/internal/store"
)

// inOrder is the number of nodes that get the lowest free pod range.
const inOrder = 16

// firstRange returns the index at which the search for a free pod range starts. In a larger cluster the
// index is random: otherwise, nodes that join together would select the same range and have to retry.
func firstRange(s *store.Snapshot, all uint64) uint64 {
	if s.Count("nodes", "") < inOrder {
		return 0
	}
	return rand.Uint64N(all)
}
