package cluster

import (
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// UnlistedMachine has a valid key, but no Node or, if it has joined as a member, no place in Raft.
type UnlistedMachine struct {
	// MemberID is empty for a node.
	Name, MemberID string
	// Joined is zero if it is unknown.
	Joined time.Time
}

// UnlistedMachines returns the machines that the cluster trusts although no list shows them. inRaft gets the name of a member.
func UnlistedMachines(snap *store.Snapshot, inRaft func(name string) bool) ([]UnlistedMachine, error) {
	var all []UnlistedMachine
	for r := range snap.Scan(identities, "", api.Key{}) {
		listed := true
		switch role, name, _ := strings.Cut(r.Name, ":"); role {
		case string(pki.Node):
			_, listed = snap.Get(api.Key{Resource: "nodes", Name: name})
		case string(pki.Member):
			listed = inRaft(name)
		}
		if listed {
			continue
		}
		id, err := record.Decode[identity](r)
		if err != nil {
			return nil, err
		}
		if _, revoked := snap.Get(removedKey(id.Key)); !revoked {
			all = append(all, UnlistedMachine{Name: id.Name, MemberID: id.Member, Joined: id.Joined})
		}
	}
	return all, nil
}
