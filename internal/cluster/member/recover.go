package member

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// Recover makes this member the cluster's only member, after a confirmation by ask. It writes the
// member's state and the possible losses to out. keys is the member's identity and address its gRPC
// address. controld must not be running.
func (m Member) Recover(dataDir string, keys *pki.KeyPair, address string, ask func() (bool, error), out io.Writer) (err error) {
	own, err := keys.Agree()
	if err != nil {
		return err
	}
	dir := m.RaftDir(dataDir)
	o, err := raftstore.OpenOffline(dir, m.ID, m.Settings.ClusterID, api.NewCodec(kinds.Table(), 0), slog.New(slog.DiscardHandler))
	if err != nil {
		return fmt.Errorf("%w; if controld runs here, stop it first; nothing was changed", err)
	}
	defer func() { err = errors.Join(err, o.Close()) }()
	keyring := cluster.NewKeyring(own, keys.Self().Key)
	o.State().Use(keyring)
	snap := o.State().Snapshot()
	survivor, known, err := cluster.Known(snap, keys.Self().Key)
	if err != nil {
		return err
	}
	if !known {
		return fmt.Errorf("the state on this machine does not list member %s: it was removed, or had not finished joining; "+
			"recover another surviving member, or restore a backup; nothing was changed", m.ID)
	}
	survivor.Member = m.ID
	alone, _, err := cluster.Alone(snap, keyring, survivor)
	if err != nil {
		return err
	}
	if err := printState(out, o, m, snap.Revision()); err != nil {
		return err
	}
	revision, err := cluster.RevivedRevision(snap.Revision(), time.Now(), keys.Leaf().NotBefore)
	if err != nil {
		return err
	}
	if ok, err := ask(); err != nil || !ok {
		fmt.Fprintln(out, "nothing was changed")
		return err
	}
	if _, err := o.State().Apply(alone); err != nil {
		return err
	}
	o.State().Jump(revision)
	if err := o.StandAlone(m.ID, address); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "done: member %s is now the only member of the cluster; revisions continue from %d\nnext: start controld "+
		"here; then run `controld leave` on the other members, and join them again with a token from `wherry cluster token create "+
		"--role control`\n", m.ID, revision)
	return err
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
	if !votes {
		fmt.Fprintln(out, "this member was still a learner without a vote: it may be far behind the lost members")
	}
	if majority := voters/2 + 1; majority > 1 {
		fmt.Fprintf(out, "may be lost:    writes that %d of the %d voters acknowledged after that entry, without this one\n",
			majority, voters)
	}
	return nil
}
