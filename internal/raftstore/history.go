package raftstore

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// historyLife is how long a superseded revision stays readable at least, if the ring has room. Kubernetes compacts etcd's
	// history after the same time, so its clients cope with older revisions being gone.
	historyLife = 5 * time.Minute
	// compactEvery is how much longer it may stay.
	compactEvery = time.Minute
)

// CompactHistory discards the events that are older than five minutes, until ctx ends. Without it, the Lease renewals of a few
// operators fill the ring. Each member compacts its own ring; the records do not change.
func (s *Store) CompactHistory(ctx context.Context) error {
	compactHistory(ctx, s.mem)
	return nil
}

func compactHistory(ctx context.Context, mem *store.Mem) {
	revisions := []uint64{mem.Revision()} // one for each interval, oldest first
	for wake.Sleep(ctx, compactEvery) {
		revisions = append(revisions, mem.Revision())
		if len(revisions) > int(historyLife/compactEvery) {
			mem.Compact(revisions[0])
			revisions = revisions[1:]
		}
	}
}
