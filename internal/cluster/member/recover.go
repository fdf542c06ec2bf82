package member

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// Recover makes this member the cluster's only member, after a confirmation by ask. It writes the
// member's state and the possible losses to out. keys is the member's identity and address its gRPC
// address. controld must not be running.
func (m Member) Recover(dataDir string, keys *pki.KeyPair, address string, ask func() (bool, error), out io.Writer) (err error) {
	s, err := m.openSurvivor(dataDir, keys)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := printState(out, s.Offline, m, s.State().Snapshot().Revision()); err != nil {
		return err
	}
	if errors.Is(m.CheckDeposed(dataDir), ErrDeposed) {
		fmt.Fprintln(out, "the standby has taken the cluster over from this member: continue only if the standby's data are lost")
	}
	if ok, err := ask(); err != nil || !ok {
		fmt.Fprintln(out, "nothing was changed")
		return err
	}
	// First: if the command is killed in between, the member asks its standby again.
	if err := os.Remove(deposedFile(dataDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	revision, err := s.standAlone(address)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "done: member %s is now the only member of the cluster; revisions continue from %d\nnext: start controld "+
		"here; then, on each other member, run `controld leave` and %s\n", m.ID, revision, RejoinLine)
	return err
}

// survivor is the data of a member that is about to continue its cluster alone.
type survivor struct {
	*raftstore.Offline
	id       string
	alone    store.Command
	revision uint64 // at which the cluster continues
}

// openSurvivor opens the member's data, and prepares the change without making it.
func (m Member) openSurvivor(dataDir string, keys *pki.KeyPair) (*survivor, error) {
	codec := api.NewCodec(kinds.Table(), 0)
	o, err := raftstore.OpenOffline(m.RaftDir(dataDir), m.ID, m.Settings.ClusterID, codec, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, fmt.Errorf("%w; if controld runs here, stop it first; nothing was changed", err)
	}
	s := &survivor{Offline: o, id: m.ID}
	if err := s.prepare(keys); err != nil {
		return nil, errors.Join(err, o.Close())
	}
	return s, nil
}

func (s *survivor) prepare(keys *pki.KeyPair) error {
	own, err := keys.Agree()
	if err != nil {
		return err
	}
	keyring := cluster.NewKeyring(own, keys.Self().Key)
	s.State().Use(keyring)
	snap := s.State().Snapshot()
	founder, known, err := cluster.Known(snap, keys.Self().Key)
	if err != nil {
		return err
	}
	if !known {
		return fmt.Errorf("the state on this machine does not list member %s: it was removed, or had not finished joining; "+
			"recover another surviving member, or restore a backup; nothing was changed", s.id)
	}
	founder.Member = s.id
	if s.revision, err = cluster.RevivedRevision(snap.Revision(), time.Now(), keys.Leaf().NotBefore); err != nil {
		return err
	}
	s.alone, _, err = cluster.Alone(snap, keyring, founder, s.revision)
	return err
}

// standAlone makes the member the only one, together with further changes, in one atomic step. They replace its own
// changes of the same records. It returns the revision at which the cluster continues.
func (s *survivor) standAlone(address string, also ...store.Change) (uint64, error) {
	for _, c := range also {
		s.alone.Changes = append(slices.DeleteFunc(s.alone.Changes, func(own store.Change) bool { return own.Key == c.Key }), c)
	}
	if _, err := s.State().Apply(s.alone); err != nil {
		return 0, err
	}
	s.State().Jump(s.revision)
	return s.revision, s.StandAlone(s.id, address)
}

// printState prints the surviving member's state and the possible losses. It returns an error if
// the member does not need recovery.
func printState(out io.Writer, o *raftstore.Offline, m Member, revision uint64) error {
	var dropped []string
	voters := 0
	votes := false
	for _, peer := range o.Members() {
		if peer.Voter {
			voters++
		}
		if peer.ID == m.ID {
			votes = peer.Voter
		} else {
			dropped = append(dropped, fmt.Sprintf("%s (%s)", peer.ID, peer.Address))
		}
	}
	if len(dropped) == 0 {
		return fmt.Errorf(
			"member %s is already the only one of its cluster: there is nothing to recover, start controld; nothing was changed", m.ID)
	}
	index, term := o.Last()
	fmt.Fprintf(out, "cluster:        %s\nthis member:    %s\nlast entry:     %d of term %d, revision %d\nwill be dropped: %s\n",
		m.Settings.ClusterID, m.ID, index, term, revision, strings.Join(dropped, ", "))
	if m.Standby {
		fmt.Fprintln(out, "this member is a standby, which may lack the last writes; after the loss of an only voter, "+
			"`wherry cluster takeover` also replaces the voter's pods")
	} else if !votes {
		fmt.Fprintln(out, "this member was still a learner without a vote: it may be far behind the lost members")
	}
	if majority := voters/2 + 1; majority > 1 {
		fmt.Fprintf(out, "may be lost:    writes that %d of the %d voters acknowledged after that entry, without this one\n",
			majority, voters)
	}
	return nil
}
