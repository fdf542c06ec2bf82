package nodeservice

import (
	"maps"
	"slices"
)

// The control plane refuses a whole list of volumes that has more than 32 MiB or 50,000 entries. The trash leaves room for the rest.
const (
	maxTrashBytes   = 24 << 20
	maxTrashEntries = 40_000
)

// listEntry describes an entry of a list of volumes.
type listEntry struct {
	namespace string
	bytes     int
	// isTrash means that the entry may be left out. No quota limits the number of a namespace's deleted volumes.
	isTrash bool
}

// withinShares returns a list, the oldest entry first, in which the trash is within its limits. The namespaces with the most trash lose
// their oldest entries, which appear again once the newer entries have been purged.
func withinShares[T any](list []T, describe func(T) listEntry) []T {
	entries := make([]listEntry, len(list))
	totals := map[string]int{}
	for i, item := range list {
		e := describe(item)
		e.bytes = max(e.bytes, maxTrashBytes/maxTrashEntries)
		if e.isTrash {
			totals[e.namespace] += e.bytes
		}
		entries[i] = e
	}
	share := shareOf(totals)
	used := map[string]int{}
	var retained []T
	for i, e := range slices.Backward(entries) {
		if e.isTrash {
			used[e.namespace] += e.bytes
		}
		if !e.isTrash || used[e.namespace] <= share {
			retained = append(retained, list[i])
		}
	}
	slices.Reverse(retained)
	return retained
}

// shareOf returns the bytes to which each namespace must be cut, so that all fit into maxTrashBytes.
func shareOf(totals map[string]int) int {
	sizes := slices.Sorted(maps.Values(totals))
	left := maxTrashBytes
	for i, size := range sizes {
		share := left / (len(sizes) - i)
		if size > share {
			return share
		}
		left -= size
	}
	return maxTrashBytes
}
