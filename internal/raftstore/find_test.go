package raftstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/testkit"
)

// moveAll stops all members and starts them at new addresses.
func (c *cluster) moveAll() {
	c.t.Helper()
	all := c.all()
	for _, m := range all {
		c.stop(m, true)
	}
	for _, m := range all {
		c.start(m.id, "")
	}
}

// listed waits until the configuration lists exactly the given members, at their present addresses.
func (c *cluster) listed(want ...*member) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		for _, on := range want {
			if err := on.Err(); err != nil {
				c.t.Fatalf("%s: %v", on.id, err)
			}
			members := on.Members()
			if len(members) != len(want) {
				return fmt.Errorf("%s lists %+v", on.id, members)
			}
			for _, m := range want {
				if !slices.ContainsFunc(members, func(l Member) bool { return l.ID == m.id && l.Address == m.cfg.Address && l.Voter }) {
					return fmt.Errorf("%s is at %s, and %s lists %+v", m.id, m.cfg.Address, on.id, members)
				}
			}
		}
		return nil
	})
}

// TestAllMove gives all members new addresses at once. They must find each other, elect a leader,
// and correct the configuration, without losing a write, even if only one of them can look up the
// others.
func TestAllMove(t *testing.T) {
	for name, resolves := range map[string]func(string) bool{
		"all":     func(string) bool { return true },
		"only m1": func(id string) bool { return id == "m1" },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, Limits{})
			c.resolve(resolves)
			c.set(c.leader(), "a", "1")
			c.moveAll()
			for _, m := range c.all() {
				if got := c.get(m, "a"); got != "1" {
					t.Errorf("%s reads %q", m.id, got)
				}
			}
			c.listed(c.all()...)
			c.moveAll() // the configuration must be right again, or this would not work
			c.set(c.leader(), "a", "2")
			c.listed(c.all()...)
			same(t, c)
		})
	}
}

// TestFollowerFindsMember moves all members, and starts the last member after the election. Only a
// follower can look up that member's address.
func TestFollowerFindsMember(t *testing.T) {
	c := newClusterWith(t, 3, Limits{}, Timeouts{Request: patience, Find: time.Second})
	c.resolve(func(id string) bool { return id == "m1" })
	all := c.all()
	for _, m := range all {
		c.stop(m, true)
	}
	for _, m := range all[:2] {
		c.start(m.id, "")
	}
	testkit.Eventually(t, patience, func() error { // m1 may win another election
		if leader := c.leader(); leader.id != "m2" {
			return errors.Join(leader.TransferLeadership(c.ctx(), "m2"), errors.New("m1 leads"))
		}
		return nil
	})
	c.start("m3", "")
	c.listed(c.all()...)
	same(t, c)
}

// TestUnmovedMemberLearnsAddresses moves two of three members. Only the third has the newest entry
// and can lead, and it learns the new addresses only from pings.
func TestUnmovedMemberLearnsAddresses(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	c.set(c.leader(), "a", "1")
	all := c.all()
	for _, m := range all {
		c.stop(m, true)
	}
	d, err := raftdisk.Open(raftlog.Disk{}, filepath.Join(c.dir, all[0].id), all[0].id, "", raftdisk.LogAsFound, c.log)
	if err != nil {
		t.Fatal(err)
	}
	var last raft.Log
	index, err := d.Log.LastIndex()
	if err == nil {
		err = d.Log.GetLog(index, &last)
	}
	if err == nil {
		err = d.Log.StoreLog(&raft.Log{Index: index + 1, Term: last.Term + 1, Type: raft.LogCommand, Data: newEntry(nil)})
	}
	if err := errors.Join(err, d.Close()); err != nil {
		t.Fatal(err)
	}
	c.restart(all[0])
	for _, m := range all[1:] {
		c.start(m.id, "")
	}
	c.set(c.leader(), "a", "2")
	c.listed(c.all()...)
	same(t, c)
}

// TestRemovedMemberStaysOut moves all members, including one that was removed and does not know it.
func TestRemovedMemberStaysOut(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	c.resolve(func(string) bool { return true })
	removed := c.followers()[0]
	c.stop(removed, true)
	if err := c.leader().RemoveMember(c.ctx(), removed.id); err != nil {
		t.Fatal(err)
	}
	rest := c.all()
	for _, m := range rest {
		c.stop(m, true)
	}
	removed = c.start(removed.id, "")
	for _, m := range rest {
		c.start(m.id, "")
	}
	c.listed(c.but(removed)...)
	ask := &internalv1.AddMember{Id: removed.id, Address: removed.cfg.Address, Move: true}
	err := c.leader().reconfig.change(c.ctx(), &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_Add{Add: ask}})
	if !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("its new address: %v", err)
	}
	c.listed(c.but(removed)...)
}
