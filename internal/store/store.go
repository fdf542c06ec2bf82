// Package store defines the interface of the cluster's state: one revision counter, compare-and-set
// commands over several keys, immutable snapshots, and watches that read a ring of recent
// revisions. Mem is the deterministic state that raftstore replicates; nothing in this package
// reads the clock or uses random numbers.
package store

import (
	"context"
	"fmt"

	"github.com/wherry-project/wherry/internal/api"
)

// Store is the interface that the API server and the controllers use.
type Store interface {
	Reader
	Writer
	Watcher
}

// Level specifies how recent a snapshot must be.
type Level int

// The levels of freshness.
const (
	// Linearizable includes every write acknowledged before the call, on any replica.
	Linearizable Level = iota
	// AtLeast includes At.Revision or a later revision; the call waits for that revision.
	AtLeast
	// Any is the present state of this replica.
	Any
	// Exactly is the state at At.Revision. If it is no longer available, the error is of kind
	// apierr Expired.
	Exactly
)

// At specifies a snapshot.
type At struct {
	Level    Level
	Revision uint64
}

// Reader provides immutable snapshots.
type Reader interface {
	// Snapshot returns a snapshot of the requested level, waiting at most until ctx ends. A replica
	// that cannot reach a quorum answers a linearizable read with an error of kind apierr
	// Unavailable or Timeout, never with old data.
	Snapshot(ctx context.Context, at At) (*Snapshot, error)
}

// Writer changes the state.
type Writer interface {
	// Commit executes a command atomically. It returns the command's revision once the command is
	// durable and applied on this replica. If a condition does not hold, the error is a
	// *CompareError. If ctx ends first, the outcome may be unknown; the error says so.
	Commit(ctx context.Context, c Command) (revision uint64, err error)
}

// Watcher streams changes.
type Watcher interface {
	// Watch returns the changes after revision from. If the ring no longer reaches back to that
	// revision, the error is of kind apierr Expired.
	Watch(ctx context.Context, f Filter, from uint64) (*Watch, error)
}

// Filter narrows a watch; empty fields match everything.
type Filter struct {
	Resource  string
	Namespace string
	Name      string
	// among is set by AnyOf, and then the other fields are empty.
	among *resourceSet
}

type resourceSet map[string]bool

// AnyOf returns a filter that matches the objects of several resources. Its other fields must stay empty.
func AnyOf(resources ...string) Filter {
	set := resourceSet{}
	for _, resource := range resources {
		set[resource] = true
	}
	return Filter{among: &set}
}

// Op is the operation of a command on one key.
type Op int

// The operations.
const (
	// Put writes Record.
	Put Op = iota + 1
	// Delete removes the key.
	Delete
	// Check only tests the condition.
	Check
	// Add changes counters. The key must exist.
	Add
)

// Cond is a condition on the current record of a key.
type Cond struct {
	// Absent requires that the key does not exist. Otherwise, the key must exist for Delete, Check and
	// Add, and for Put if Revision or UID is set.
	Absent bool
	// Revision, if not 0, must equal the record's revision.
	Revision uint64
	// UID, if not empty, must equal the record's UID.
	UID string
}

// Change is one step of a command. Each key may occur only once in a command.
type Change struct {
	Op  Op
	If  Cond
	Key api.Key
	// Record is the record that Put writes; its Revision is ignored.
	Record *api.Record
	// Add holds the amounts that Add adds.
	Add []Amount
}

// Command is a set of changes that are made atomically, with one revision.
type Command struct {
	Changes []Change
	// Priority matters only on a full disk, and is not stored. A command that deletes a record has PriorityDelete.
	Priority Priority
}

// Priority says how long a command is accepted after the disk has become full.
type Priority uint8

// The priorities.
const (
	PriorityCreate Priority = iota // refused at once
	PriorityUpdate                 // accepted until half of the reserve is used
	PriorityStatus                 // accepted until three quarters are used
	PriorityDelete                 // accepted until the reserve is used up
)

// CompareError means that the condition on a key did not hold.
type CompareError struct {
	Key api.Key
	// Current is the revision of the current record, or 0 if the key does not exist.
	Current uint64
}

// Error implements error.
func (e *CompareError) Error() string {
	if e.Current == 0 {
		return fmt.Sprintf("condition on %s does not hold: it does not exist", e.Key)
	}
	return fmt.Sprintf("condition on %s does not hold: it is at revision %d", e.Key, e.Current)
}

// Event is a change of one record.
type Event struct {
	Revision uint64
	// New is nil if the record was deleted, Old if it was created. Old has the revision of its own
	// last write, also in a deletion.
	New, Old *api.Record
}

// Key returns the key of the changed record.
func (e Event) Key() api.Key {
	if e.New != nil {
		return e.New.Key
	}
	return e.Old.Key
}
