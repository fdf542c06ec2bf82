// Package record encodes the records of the cluster itself. They are stored in the Raft state beside the API's objects, and no
// API serves them.
package record

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Format is the format of all records.
const Format = 1

type stored[T any] struct {
	Format int `json:"format"`
	Value  T   `json:"value"`
}

// Put returns the change that writes a record.
func Put[T any](key api.Key, v T, cond store.Cond) (store.Change, error) {
	b, err := json.Marshal(stored[T]{Format, v})
	if err != nil {
		return store.Change{}, fmt.Errorf("encode %s: %w", key, err)
	}
	return store.Change{Op: store.Put, If: cond, Key: key, Record: &api.Record{Key: key, Bytes: b}}, nil
}

// Read returns a record and its revision; revision 0 means that the record does not exist.
func Read[T any](s *store.Snapshot, key api.Key) (v T, revision uint64, err error) {
	r, ok := s.Get(key)
	if !ok {
		return v, 0, nil
	}
	v, err = Decode[T](r)
	return v, r.Revision, err
}

// Decode returns the value of a record.
func Decode[T any](r *api.Record) (T, error) {
	var s stored[T]
	if err := r.Readable(); err != nil {
		return s.Value, err
	}
	if err := json.Unmarshal(r.Bytes, &s); err != nil {
		return s.Value, apierr.Internal(fmt.Errorf("record %s cannot be read: %w", r.Key, err))
	}
	if s.Format != Format {
		return s.Value, apierr.Internal(fmt.Errorf("record %s has format %d, but this version supports only %d: upgrade this member",
			r.Key, s.Format, Format))
	}
	return s.Value, nil
}

// tries is the number of attempts for a change that conflicts with concurrent writes.
const tries = 20

// Update changes a record, and retries on conflict. If the record does not exist, change gets initial.
func Update[T any](ctx context.Context, st store.Store, key api.Key, initial T, change func(*T)) error {
	for range tries {
		snap, err := st.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return err
		}
		v, revision, err := Read[T](snap, key)
		if err != nil {
			return err
		} else if revision == 0 {
			v = initial
		}
		change(&v)
		write, err := Put(key, v, store.Cond{Absent: revision == 0, Revision: revision})
		if err == nil {
			_, err = st.Commit(ctx, store.Command{Changes: []store.Change{write}})
		}
		if _, conflict := errors.AsType[*store.CompareError](err); !conflict {
			return err
		}
	}
	return apierr.ServerTimeout(key.Resource, "update", 0)
}

// Delete removes a record.
func Delete(ctx context.Context, st store.Store, key api.Key) error {
	_, err := st.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Delete, Key: key}}})
	return err
}
