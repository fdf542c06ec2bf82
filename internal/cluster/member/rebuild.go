package member

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// A member whose data is damaged or missing may have lost entries that it had acknowledged, and
// votes that it had cast. So it must not continue under its old ID. The member takes a new ID and
// an empty directory. The leader removes the old ID, sends the current state, and makes the new ID
// a voter. The damaged directory is kept until then. A member that knows no other members stops
// instead.

// OpenRaft sets the member's ID and directory in c and opens the replica. If the data is damaged,
// the member starts again with a new id.
func (m *Member) OpenRaft(dataDir string, c raftstore.Config) (*raftstore.Store, error) {
	c.ID = m.ID
	c.Dir = m.RaftDir(dataDir)
	err := m.missing(dataDir)
	if err == nil {
		var s *raftstore.Store
		if s, err = raftstore.Open(c); err == nil || !errors.Is(err, raftstore.ErrDamaged) {
			return s, err
		}
	}
	if len(m.Others(c.Address)) == 0 {
		return nil, fmt.Errorf("%w; this member knows no other member that has the data: restore a backup with `wherry cluster restore`",
			err)
	}
	was := m.ID
	if *m, err = m.withNewID(dataDir, err); err != nil {
		return nil, err
	}
	c.Logger.Error("this member's data is damaged; rebuilding it from the other members", "was", was, "member", m.ID, "err", m.Rebuilding)
	c.ID = m.ID
	c.Dir = m.RaftDir(dataDir)
	return raftstore.Open(c)
}

// missing returns an error if the Raft data is missing although the member has
// been part of the cluster.
func (m Member) missing(dataDir string) error {
	if !m.Entered {
		return nil
	}
	_, err := os.Stat(filepath.Join(m.RaftDir(dataDir), "format.json"))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s does not exist: %w", m.RaftDir(dataDir), raftstore.ErrDamaged)
	}
	return err
}

// withNewID saves and returns the member with a new ID and directory.
func (m Member) withNewID(dataDir string, why error) (Member, error) {
	var err error
	if m.ID, err = cluster.NewMemberID(m.Name); err != nil {
		return m, err
	}
	m.Raft = "raft-" + m.ID
	m.Entered = false
	m.Rebuilding = why.Error()
	return m, m.Rewrite(dataDir)
}

// Others returns the addresses of the other known members. address is this
// member's own.
func (m Member) Others(address string) []string {
	if m.Entered && len(m.Members) == 1 {
		return nil // the only known address is this member's, possibly outdated
	}
	return m.Except(address)
}

// Except returns the addresses of the known members except the given one.
func (m Member) Except(address string) []string {
	return slices.DeleteFunc(slices.Clone(m.Members), func(a string) bool { return a == address })
}

// RemoveFormer deletes the directories of the member's former ids.
func (m Member) RemoveFormer(dataDir string) error {
	entries, err := os.ReadDir(Dir(dataDir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		dir := filepath.Join(Dir(dataDir), e.Name())
		isRaftDir := e.Name() == "raft" || strings.HasPrefix(e.Name(), "raft-")
		if isRaftDir && dir != m.RaftDir(dataDir) {
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	return nil
}
