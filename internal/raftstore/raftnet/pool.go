package raftnet

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// Peer returns the connections to a member that is listed at the given address, or to the address
// at which it was found instead.
func (t *Transport) Peer(id, address string) (*Peer, error) { return t.peers.get(id, address) }

// peerPool owns the connections to the other members, and the goroutines that use them.
type peerPool struct {
	cfg     Config
	ctx     context.Context // parent of all requests
	replica Replica
	health  *healthTracker
	wg      sync.WaitGroup

	mu    sync.Mutex
	peers map[string]*Peer // nil after close
	moves map[string]move
}

// get connects to a member, unless it is connected at its present address.
func (o *peerPool) get(id, address string) (*Peer, error) {
	o.mu.Lock()
	if m := o.moves[id]; m.listed == address && m.found != "" {
		address = m.found
	}
	p := o.peers[id]
	o.mu.Unlock()
	if p != nil && p.Address == address {
		return p, nil
	}
	fresh, err := o.connect(id, address)
	if err != nil {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.peers == nil {
		fresh.close()
		return nil, ErrClosed
	}
	if now := o.peers[id]; now != nil {
		if now.Address == address {
			fresh.close()
			return now, nil
		}
		now.close()
	}
	o.peers[id] = fresh
	return fresh, nil
}

func (o *peerPool) connect(id, address string) (*Peer, error) {
	ctx, cancel := context.WithTimeout(o.ctx, o.cfg.CallTimeout)
	defer cancel()
	control, err := o.cfg.Dial(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("connect to member %s at %s: %w", id, address, err)
	}
	bulk, err := o.cfg.Dial(ctx, address)
	if err != nil {
		closeConn(control)
		return nil, fmt.Errorf("connect to member %s at %s: %w", id, address, err)
	}
	return &Peer{ID: id, Address: address, pool: o, control: control, bulk: bulk}, nil
}

// drop closes and discards connections that went silent, so that the next request opens new
// connections instead of waiting for the TCP timeout.
func (o *peerPool) drop(p *Peer) {
	o.mu.Lock()
	if o.peers[p.ID] == p {
		delete(o.peers, p.ID)
	}
	o.mu.Unlock()
	p.close()
}

// move is the address at which a member was found, instead of its listed address.
type move struct{ listed, found string }

// foundAt makes all connections to a member use the address at which it was found.
func (o *peerPool) foundAt(id, listed, found string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if found == listed {
		delete(o.moves, id)
		return
	}
	o.moves[id] = move{listed, found}
}

// ping checks that a member is at an address, and reports this member's own address to it. It
// returns the address that the member reports.
func (o *peerPool) ping(ctx context.Context, id, address string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, PingTimeout)
	defer cancel()
	conn, err := o.cfg.Dial(ctx, address)
	if err != nil {
		return "", err
	}
	defer closeConn(conn)
	h := &internalv1.RaftHeader{Id: o.cfg.ID, Address: o.cfg.Address, To: id, Cluster: o.cfg.Cluster}
	m, err := internalv1.NewRaftClient(conn).Ping(ctx, &internalv1.PingRequest{Header: h})
	return m.GetAddress(), err
}

// connected returns the present connections to a member, or nil.
func (o *peerPool) connected(id string) *Peer {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.peers[id]
}

// forgetMoves discards the addresses that were found for members that are no longer listed as they were.
func (o *peerPool) forgetMoves(members []raft.Server) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.moves, func(id string, m move) bool {
		return !slices.ContainsFunc(members, func(now raft.Server) bool { return string(now.ID) == id && string(now.Address) == m.listed })
	})
}

// close closes all connections and waits for the goroutines.
func (o *peerPool) close() {
	o.mu.Lock()
	peers := o.peers
	o.peers = nil
	o.mu.Unlock()
	for _, p := range peers {
		p.close()
	}
	o.wg.Wait()
}
