package store

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/wherry-project/wherry/internal/api"
)

// Counters are numbers that a command changes by an amount, not by comparing revisions. So writers
// that count at the same time do not make each other retry. Counters are stored in an ordinary
// record, which Put writes, Add changes, and watches, snapshots and backups contain.

// Amount is what Add adds to one counter of a record.
type Amount struct {
	Counter string
	// Add may be negative. A counter never falls below 0.
	Add int64
	// Max is the highest result of a positive addition. A higher result fails the command with a
	// *LimitError.
	Max int64
}

// LimitError means that an addition would exceed its limit.
type LimitError struct {
	Key     api.Key
	Counter string
	// Used is the counter's value, Requested the amount to add, and Limited the highest result.
	Used, Requested, Limited int64
	// Current is the revision of the record.
	Current uint64
}

// Error implements error.
func (e *LimitError) Error() string {
	return fmt.Sprintf("counter %s of %s would exceed its limit: requested %d, used %d, limited %d",
		e.Counter, e.Key, e.Requested, e.Used, e.Limited)
}

// Unwrap returns a *CompareError: like a condition that does not hold, the limit can be checked again on
// a newer snapshot.
func (e *LimitError) Unwrap() error { return &CompareError{e.Key, e.Current} }

// NewCounters returns a record with counters.
func NewCounters(key api.Key, uid string, values map[string]int64) *api.Record {
	r := &api.Record{Key: key, UID: uid}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		r.Bytes = binary.AppendVarint(appendString(r.Bytes, name), values[name])
	}
	return r
}

// Counters returns the counters in a record.
func Counters(r *api.Record) (map[string]int64, error) {
	values := map[string]int64{}
	for d := (decoder{rest: r.Unshared().Bytes}); len(d.rest) > 0; {
		name := string(d.bytes())
		values[name] = d.varint()
		if d.bad {
			return nil, errGarbled("record " + r.Key.String() + " with counters")
		}
	}
	return values, nil
}

// add returns the record that results from an Add. It fails if a counter does not exist or would
// exceed its limit.
func (c Change) add(old *api.Record) (*api.Record, error) {
	values, err := Counters(old)
	if err != nil {
		return nil, &CompareError{c.Key, old.Revision} // not a record with counters
	}
	for _, a := range c.Add {
		used, ok := values[a.Counter]
		if !ok {
			return nil, &CompareError{c.Key, old.Revision}
		}
		if a.Add > 0 && used > a.Max-a.Add {
			return nil, &LimitError{Key: c.Key, Counter: a.Counter, Used: used, Requested: a.Add, Limited: a.Max, Current: old.Revision}
		}
		values[a.Counter] = max(used+a.Add, 0)
	}
	return NewCounters(c.Key, old.UID, values), nil
}
