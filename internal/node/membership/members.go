package membership

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/internal/pki"
)

const (
	// maxNames limits how many member names a node stores.
	maxNames = 16
	// maxRemoved limits how many keys of removed members a node stores.
	maxRemoved = 256
)

// errRemovedMember is the reason for refusing a member. Its certificate remains valid until the
// cluster's CA is replaced.
var errRemovedMember = errors.New("this member was removed from the cluster")

// Members helps a node to find the control plane after the members' addresses have changed. It provides the addresses that
// were given to join, the members' names, and localhost.
//
// Any machine may answer at such an address, so members are identified by key, and the keys of removed members are
// refused. Their names and addresses are still tried, because the machine may have joined again with a new key, or may
// have been replaced.
type Members struct {
	file string
	log  *slog.Logger

	mu      sync.Mutex
	member  record
	unsaved bool     // the file is older than member, because writing it failed
	warned  []string // keys whose refusal was logged
}

// Addresses returns the addresses that the members had when the node joined.
func (c *Members) Addresses() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.member.Members
}

// accept refuses a member that was removed from the cluster. For any other member it records the name as a seed: the name
// defaults to the host name, which DNS may resolve.
func (c *Members) accept(p pki.Peer, address string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.member.Removed, p.Key) {
		if !slices.Contains(c.warned, p.Key) { // warn once: the member is dialled every few seconds
			c.warned = append(c.warned, p.Key)
			c.log.Warn("refused a member that was removed from the cluster; "+
				"stop it and run `controld leave` there, then it can join again", "member", p.Name, "address", address)
		}
		return errRemovedMember
	}
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil // the member was not dialled by host and port
	}
	m := c.member
	at := net.JoinHostPort(p.Name, port)
	if !slices.Contains(m.Names, at) {
		m.Names = append(slices.Clip(m.Names), at)
		m.Names = m.Names[max(0, len(m.Names)-maxNames):]
		c.unsaved = true
	}
	c.storeLocked(m)
	return nil
}

// Remove records the keys of members that were removed from the cluster. A key stays recorded even
// if a later list lacks it, because the member that sent the list may lag behind.
func (c *Members) Remove(keys []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.member
	for _, k := range keys {
		if !slices.Contains(m.Removed, k) {
			m.Removed = append(slices.Clip(m.Removed), k)
			c.unsaved = true
		}
	}
	m.Removed = m.Removed[max(0, len(m.Removed)-maxRemoved):]
	c.storeLocked(m)
}

// Refused returns an error if the member at the other end of a stream was removed since it was
// accepted.
func (c *Members) Refused(stream context.Context) error {
	p, ok := peer.FromContext(stream)
	if !ok {
		return nil // the connection is lost
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return nil
	}
	key := pki.Hash(info.State.PeerCertificates[0])
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.member.Removed, key) {
		return errRemovedMember
	}
	return nil
}

// storeLocked replaces the membership and writes the file if it is out of date. After an error the
// next call tries again.
func (c *Members) storeLocked(m record) {
	c.member = m
	if !c.unsaved {
		return
	}
	err := m.save(c.file)
	c.unsaved = err != nil
	if err != nil {
		c.log.Warn("write cluster.json failed", "err", err)
	}
}

// Seeds returns all addresses to try when no member answers at its known address.
func (c *Members) Seeds() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	ports := map[string]bool{}
	for _, a := range slices.Concat(c.member.Members, c.member.Joined) {
		if _, port, err := net.SplitHostPort(a); err == nil {
			ports[port] = true
		}
	}
	var out []string
	for _, port := range slices.Sorted(maps.Keys(ports)) {
		out = append(out, net.JoinHostPort("127.0.0.1", port))
	}
	for _, a := range slices.Concat(c.member.Joined, c.member.Names) {
		if !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}
