package raftstore

import (
	"errors"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestHistoryLastsFiveMinutes renews a Lease every ten seconds.
func TestHistoryLastsFiveMinutes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		mem := store.NewMem(api.NewCodec(api.NewKinds(), 0), store.Limits{})
		go compactHistory(t.Context(), mem)
		lease := &api.Record{Key: api.Key{Resource: "leases", Name: "operator"}, Bytes: []byte("renewed")}
		var superseded []time.Time // by revision
		time.Sleep(time.Second)    // out of step with the compaction
		for range 100 {
			if _, err := mem.Apply(store.Command{Changes: []store.Change{{Op: store.Put, Key: lease.Key, Record: lease}}}); err != nil {
				t.Fatal(err)
			}
			superseded = append(superseded, time.Now())
			for revision, at := range superseded {
				_, err := mem.Watch(store.Filter{}, uint64(revision))
				age := time.Since(at)
				if age < 5*time.Minute && err != nil || age > 6*time.Minute && !errors.Is(err, apierr.ErrExpired) {
					t.Fatalf("watch from revision %d, which was superseded %v ago: %v", revision, age, err)
				}
			}
			time.Sleep(10 * time.Second)
		}
	})
}
