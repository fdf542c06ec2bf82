// Package raftnet connects the members of a Raft cluster: the gRPC service wherry.internal.v1.Raft, its
// client side, and the search for members at new addresses. Only package raftstore imports it.
//
// The Raft library sends its requests with Transport, and Transport passes the requests of the
// other members to the library. The interface to the store is small in both directions:
//
//   - The store sends its own requests to a [Peer], usually the leader: Forward, ReadIndex and
//     Change. From the Transport itself it needs only what the library does not offer: whether a
//     majority confirms the leader, which entries a follower has acknowledged, who is unreachable,
//     and a pause of the replication while an address is replaced.
//   - The transport needs a [Replica], which handles these three requests on the leader, knows
//     whether this member has failed and whom it voted for, and learns what the transport measures;
//     and a [Log], which says what is durable. Nothing else may be announced or acknowledged.
//
// The transport knows nothing of the replicated state: commands are bytes.
package raftnet
