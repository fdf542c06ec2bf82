// Package raftdisk stores what a Raft member has on disk: the log, the term and the vote, and
// snapshots. It implements the storage interfaces of the Raft library on top of package raftlog, or
// of a bbolt file. Only package raftstore imports it.
package raftdisk
