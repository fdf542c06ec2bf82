// Package member manages the data that a controld needs before it has any Raft state: its identity,
// and member.json. It creates this data for a new, joined or restored cluster, opens it, and
// decides how a member with damaged data continues.
package member

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
)

// Member is the content of member.json: what a controld must know before it has
// any state. The file is next to identity/ and raft/ in the directory "member"
// of the data directory, which is created atomically.
type Member struct {
	// Level is the cluster's level, see [level]. A version that does not support it refuses to open
	// the directory.
	Level    level.Level      `json:"level"`
	ID       string           `json:"id"`
	Name     string           `json:"name"`
	Settings cluster.Settings `json:"settings"`
	// Members holds the addresses of the known members. This member asks them for admission to the
	// Raft group.
	Members []string `json:"members,omitempty"`
	// Joined holds the addresses as they were given to `controld join`. Names are
	// resolved again each time.
	Joined []string `json:"joined,omitempty"`
	// Keys holds the pinned keys of the members, see [cluster.Pins.Remember].
	Keys []string `json:"keys,omitempty"`
	// Raft is the directory of the Raft data, if it is not "raft".
	Raft string `json:"raft,omitempty"`
	// Standby means that the member is a standby, and Peers then holds the addresses of the other members.
	Standby bool     `json:"standby,omitempty"`
	Peers   []string `json:"peers,omitempty"`
	// Entered means that the member has had a vote or, as a standby, the cluster's state. From then on, its data must
	// exist.
	Entered bool `json:"entered,omitempty"`
	// Rebuilding is the reason for which the member is being rebuilt. It is
	// cleared when the member has a vote again.
	Rebuilding string `json:"rebuilding,omitempty"`
}

// Dir returns the directory of the member's data.
func Dir(dataDir string) string { return filepath.Join(dataDir, "member") }

// PrepareDir returns the directory in which a member is prepared. The remains of a failed attempt
// can be deleted, because they were never used.
func PrepareDir(dataDir string) string { return filepath.Join(dataDir, "member.new") }

// RefuseData returns an error if the directory already contains a cluster's
// data.
func RefuseData(dataDir string) error {
	_, err := os.Stat(Dir(dataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	m, _, err := Open(dataDir)
	if err != nil {
		return fmt.Errorf("%s already contains a member's data, but it cannot be read: %w", Dir(dataDir), err)
	}
	return fmt.Errorf("%s already contains the data of member %s of cluster %s; "+
		"nothing was changed: start that member with `controld`, or run `controld leave` first if it is no longer needed",
		Dir(dataDir), m.ID, m.Settings.ClusterID)
}

// Save writes member.json and renames the prepared directory to its final name.
func (m Member) Save(dataDir string) error {
	if err := pki.DropPendingKey(PrepareDir(dataDir)); err != nil {
		return err
	}
	if err := m.write(PrepareDir(dataDir)); err != nil {
		return err
	}
	if err := os.Rename(PrepareDir(dataDir), Dir(dataDir)); err != nil {
		return err
	}
	return atomicfile.Sync(dataDir)
}

// Rewrite replaces member.json atomically.
func (m Member) Rewrite(dataDir string) error { return m.write(Dir(dataDir)) }

// write writes member.json into dir.
func (m Member) write(dir string) error {
	b, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, "member.json"), append(b, '\n'), 0o600)
}

// RaftDir returns the directory of the member's Raft data, which is different
// for each id.
func (m Member) RaftDir(dataDir string) string { return m.RaftIn(Dir(dataDir)) }

// RaftIn is like RaftDir for the member directory dir, which may still be in
// preparation.
func (m Member) RaftIn(dir string) string { return filepath.Join(dir, cmp.Or(m.Raft, "raft")) }

// File returns the path of member.json.
func File(dataDir string) string { return filepath.Join(Dir(dataDir), "member.json") }

// Open reads member.json and the member's keys.
func Open(dataDir string) (Member, *pki.KeyPair, error) {
	var m Member
	if _, err := os.Stat(Dir(dataDir)); errors.Is(err, fs.ErrNotExist) {
		return m, nil, fmt.Errorf("%s contains no member's data: create a cluster with `controld init`, or join one with `controld join`",
			dataDir)
	}
	b, err := os.ReadFile(File(dataDir))
	if err == nil {
		err = json.Unmarshal(b, &m)
	}
	if err != nil {
		return m, nil, lost(fmt.Errorf("%s cannot be read: %w", File(dataDir), err))
	}
	if m.Level < level.Base {
		return m, nil, lost(fmt.Errorf("%s has no valid level: %d", File(dataDir), m.Level))
	}
	if err := level.Newest.Check(m.Level); err != nil {
		return m, nil, fmt.Errorf("%s: %w", Dir(dataDir), err)
	}
	keys, err := pki.OpenKeyPair(filepath.Join(Dir(dataDir), "identity"))
	if err != nil {
		return m, nil, lost(fmt.Errorf("read this member's identity: %w", err))
	}
	return m, keys, nil
}

// lost adds the remedy to an error about a file that a member cannot create again.
func lost(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w; controld cannot repair this file: run `controld leave`, which sets the data aside, and then "+
		"%s, or `wherry cluster restore FILE` if no other member is left", err, RejoinLine)
}
