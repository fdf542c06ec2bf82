// Package raftlog stores a Raft log and Raft's few stable values on disk. The log consists of
// records in preallocated segments, and a batch needs only one sync. The package is independent of
// the Raft library: it only knows that an entry has an index, a term and a type.
//
// Synced data survives a power failure. If a write was in progress, the log is truncated after the
// last complete record. Damage to synced data never leads to truncation, but to the error
// ErrDamaged.
package raftlog
