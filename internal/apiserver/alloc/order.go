package alloc

import (
	"math/rand/v2"

	"github.com/wherry-project/wherry/internal/store"
)

// inOrder is the number of nodes that get the lowest free pod range.
const inOrder = 16

// firstRange returns at which of all pod ranges the search for a free one starts. In a larger cluster it
// is random: otherwise, nodes that join together would select the same range, and all but one would retry.
func firstRange(s *store.Snapshot, all uint64) uint64 {
	if s.Count("nodes", "") < inOrder {
		return 0
	}
	return rand.Uint64N(all)
}
