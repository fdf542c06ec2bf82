package raftnet

import (
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// Conversions between the library's requests and the messages on the wire.

func headerOut(h raft.RPCHeader) *internalv1.RaftHeader {
	return &internalv1.RaftHeader{Protocol: uint32(h.ProtocolVersion), Id: string(h.ID), Address: string(h.Addr)}
}

// recipient identifies the member that a request is addressed to.
type recipient struct{ member, cluster string }

func (t recipient) headerOut(h raft.RPCHeader) *internalv1.RaftHeader {
	m := headerOut(h)
	m.To = t.member
	m.Cluster = t.cluster
	return m
}

func headerIn(h *internalv1.RaftHeader) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersion(h.GetProtocol()), ID: []byte(h.GetId()), Addr: []byte(h.GetAddress())}
}

// candidate returns the candidate's address as the library stores it with a vote, with the member's
// id before it. With the address alone, a member that takes over an address would inherit the votes
// for the address's previous owner in the same term.
func candidate(h *internalv1.RaftHeader) []byte { return []byte(h.GetId() + "@" + h.GetAddress()) }

// messageBytes is the size above which an append request is split into several messages. A single
// entry stays well below gRPC's limit of 4 MiB.
const messageBytes = 1 << 20

// appendOut splits a request into messages. It caps the commit index at the request's own last
// entry: a successful answer proves that the two logs match only up to that entry.
func appendOut(to recipient, r *raft.AppendEntriesRequest) []*internalv1.AppendRequest {
	first := &internalv1.AppendRequest{
		Header: to.headerOut(r.RPCHeader), Term: r.Term,
		PrevIndex: r.PrevLogEntry, PrevTerm: r.PrevLogTerm,
		CommitIndex: min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries))),
	}
	out := []*internalv1.AppendRequest{first}
	last := first
	size := 0
	for _, l := range r.Entries {
		e := &internalv1.RaftEntry{Index: l.Index, Term: l.Term, Type: uint32(l.Type), Data: l.Data}
		if !l.AppendedAt.IsZero() {
			e.AppendedAt = l.AppendedAt.UnixNano()
		}
		n := proto.Size(e)
		if size > 0 && size+n > messageBytes {
			last.More = true
			last = &internalv1.AppendRequest{}
			size = 0
			out = append(out, last)
		}
		last.Entries = append(last.Entries, e)
		size += n
	}
	return out
}

func appendIn(m *internalv1.AppendRequest) *raft.AppendEntriesRequest {
	r := &raft.AppendEntriesRequest{
		RPCHeader: headerIn(m.GetHeader()), Term: m.GetTerm(),
		PrevLogEntry: m.GetPrevIndex(), PrevLogTerm: m.GetPrevTerm(),
		LeaderCommitIndex: m.GetCommitIndex(),
	}
	r.Entries = entriesIn(nil, m)
	return r
}

func entriesIn(to []*raft.Log, m *internalv1.AppendRequest) []*raft.Log {
	for _, e := range m.GetEntries() {
		l := &raft.Log{Index: e.GetIndex(), Term: e.GetTerm(), Type: raft.LogType(e.GetType()), Data: e.GetData()}
		if e.GetAppendedAt() != 0 {
			l.AppendedAt = time.Unix(0, e.GetAppendedAt())
		}
		to = append(to, l)
	}
	return to
}

// isHeartbeat reports whether a request is one of the library's heartbeats.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	noPosition := r.PrevLogEntry == 0 && r.PrevLogTerm == 0
	noContent := len(r.Entries) == 0 && r.LeaderCommitIndex == 0
	return r.Term != 0 && noPosition && noContent
}

func appendResponseOut(r *raft.AppendEntriesResponse) *internalv1.AppendResponse {
	return &internalv1.AppendResponse{
		Header: headerOut(r.RPCHeader), Term: r.Term, LastIndex: r.LastLog,
		Success: r.Success, NoRetryBackoff: r.NoRetryBackoff,
	}
}

func appendResponseIn(m *internalv1.AppendResponse, r *raft.AppendEntriesResponse) {
	*r = raft.AppendEntriesResponse{
		RPCHeader: headerIn(m.GetHeader()), Term: m.GetTerm(), LastLog: m.GetLastIndex(),
		Success: m.GetSuccess(), NoRetryBackoff: m.GetNoRetryBackoff(),
	}
}

func snapshotOut(to recipient, r *raft.InstallSnapshotRequest) *internalv1.SnapshotHeader {
	return &internalv1.SnapshotHeader{
		Header: to.headerOut(r.RPCHeader), Version: uint32(r.SnapshotVersion), Term: r.Term,
		LastIndex: r.LastLogIndex, LastTerm: r.LastLogTerm,
		Configuration: r.Configuration, ConfigurationIndex: r.ConfigurationIndex, Size: r.Size,
	}
}

func snapshotIn(m *internalv1.SnapshotHeader) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader: headerIn(m.GetHeader()), SnapshotVersion: raft.SnapshotVersion(m.GetVersion()),
		Term: m.GetTerm(), Leader: []byte(m.GetHeader().GetAddress()),
		LastLogIndex: m.GetLastIndex(), LastLogTerm: m.GetLastTerm(),
		Configuration: m.GetConfiguration(), ConfigurationIndex: m.GetConfigurationIndex(), Size: m.GetSize(),
	}
}
