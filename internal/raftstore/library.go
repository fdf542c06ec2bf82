package raftstore

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// library holds the instance of the Raft library. The parts of the store exist before the instance,
// because NewRaft already runs the state machine and writes to the log.
type library struct {
	instance atomic.Pointer[raft.Raft]
	reloadMu sync.Mutex // serializes changes to the instance's configuration
}

// raft returns the instance, or nil until NewRaft has returned.
func (l *library) raft() *raft.Raft { return l.instance.Load() }

// leads reports whether this replica leads. It may be called before NewRaft has returned.
func (l *library) leads() bool {
	r := l.raft()
	return r != nil && r.State() == raft.Leader
}

// members lists the members as this replica knows them.
func (l *library) members() []Member {
	servers, err := l.servers()
	if err != nil {
		return nil
	}
	_, leader := l.raft().LeaderWithID()
	var members []Member
	for _, m := range servers {
		members = append(members, Member{
			ID: string(m.ID), Address: string(m.Address),
			Voter: m.Suffrage == raft.Voter, Leader: m.ID == leader,
		})
	}
	return members
}

func (l *library) voters() (n int) {
	for _, m := range l.members() {
		if m.Voter {
			n++
		}
	}
	return n
}

func (l *library) servers() ([]raft.Server, error) {
	f := l.raft().GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, apierr.Unavailable("list the members: %w", err)
	}
	return f.Configuration().Servers, nil
}

// reload changes a part of the library's configuration.
func (l *library) reload(change func(*raft.ReloadableConfig)) error {
	l.reloadMu.Lock()
	defer l.reloadMu.Unlock()
	r := l.raft().ReloadableConfig()
	change(&r)
	return l.raft().ReloadConfig(r)
}
