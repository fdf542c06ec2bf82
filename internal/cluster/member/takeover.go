package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

const (
	// releaseTimeout is how long a running controld may take to close its data.
	releaseTimeout = 2 * time.Minute
	// releasePoll is the interval at which a takeover tries to open them.
	releasePoll = 100 * time.Millisecond
)

// Takeover is Recover for the standby of a cluster with two members. It also revokes the key of the voter's node, and does
// not need controld to be stopped. It may be killed at any time, and run again.
type Takeover struct {
	DataDir string
	Member  Member
	Keys    *pki.KeyPair
	// Address is this member's gRPC address.
	Address string
	// Answers reports whether a controld may be running at an address.
	Answers func(ctx context.Context, address string) bool
	// Ask asks for confirmation.
	Ask func() (bool, error)
	Out io.Writer
}

// Run reports whether this member is the cluster's only member afterwards.
func (t Takeover) Run(ctx context.Context) (alone bool, err error) {
	m := t.Member
	switch {
	case !m.Standby && m.Entered && len(m.Members) == 1:
		return true, t.printAlreadyAlone()
	case !m.Standby:
		return false, fmt.Errorf("member %s is not a standby: run the command on the standby's machine; in a cluster without "+
			"a standby, `wherry cluster recover` continues with one member; nothing was changed", m.ID)
	case len(m.Peers) == 0:
		return false, fmt.Errorf("standby %s has not received the cluster's state yet: bring the voter back, or restore a backup; "+
			"nothing was changed", m.ID)
	case len(m.Peers) > 1:
		return false, errNotTwo
	}
	if err := t.refuseRunning(ctx, m.Peers[0]); err != nil {
		return false, err
	}
	paused, err := pause(t.DataDir)
	if err != nil {
		return false, err
	}
	defer paused.Close()
	s, err := t.open(ctx)
	if err != nil {
		return false, err
	}
	alone, err = t.askAndApply(ctx, s)
	return alone, errors.Join(err, s.Close())
}

var errNotTwo = errors.New("a takeover is for exactly one voter and one standby, and this cluster has other members: " +
	"if its majority is lost for good, run `wherry cluster recover` on a survivor; nothing was changed")

func (t Takeover) printAlreadyAlone() error {
	_, err := fmt.Fprintf(t.Out, "member %s is already the only member of its cluster: there is nothing to take over\n", t.Member.ID)
	return err
}

func (t Takeover) refuseRunning(ctx context.Context, voter string) error {
	if t.Answers(ctx, voter) {
		return fmt.Errorf("the voter answers at %s, and a takeover would make two clusters: if it is broken, switch its machine off "+
			"first; to exchange the roles, use `wherry cluster members promote` and `demote`; nothing was changed", voter)
	}
	return ctx.Err() // an interrupted check proves nothing
}

func (t Takeover) printLosses(voter string, claims []string) {
	var contact string
	if at, err := LastContact(t.DataDir); err != nil {
		contact = fmt.Sprintf("unknown (%v)", err)
	} else {
		contact = fmt.Sprintf("%s, %v ago", at.Local().Format(time.RFC3339), time.Since(at).Round(time.Second))
	}
	fmt.Fprintf(t.Out, `cluster:      %s
this member:  %s, the standby
voter:        %s does not answer
last contact: %s
may be lost:  writes that the voter accepted after the last contact
`, t.Member.Settings.ClusterID, t.Member.ID, voter, contact)
	for _, outcome := range claims {
		fmt.Fprintln(t.Out, outcome)
	}
	fmt.Fprintln(t.Out, "\nMake sure that the voter's machine is off. "+
		"If it is only cut off, it and its pods keep running until it reaches this machine.")
}

// open waits until controld has closed the data, and opens them.
func (t Takeover) open(ctx context.Context) (*survivor, error) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	for {
		s, err := t.Member.openSurvivor(t.DataDir, t.Keys)
		if !errors.Is(err, raftlog.ErrLocked) || !wake.Sleep(ctx, releasePoll) {
			return s, err
		}
	}
}

// askAndApply checks the conditions again, with the Raft data instead of member.json, and takes over if the person confirms. The data
// stay open meanwhile, so the takeover does what it has shown.
func (t Takeover) askAndApply(ctx context.Context, s *survivor) (alone bool, err error) {
	members := s.Members()
	others := slices.DeleteFunc(slices.Clone(members), func(m raftstore.Member) bool { return m.ID == t.Member.ID })
	snap := s.State().Snapshot()
	switch {
	case len(others) == 0:
		return true, t.printAlreadyAlone()
	case len(others) > 1 || !others[0].Voter || !cluster.IsStandby(snap, members, t.Member.ID):
		return false, errNotTwo
	}
	voter := others[0]
	lost, err := cluster.NodesBeside(snap, voter)
	if err != nil {
		return false, err
	}
	here, err := cluster.NodesBeside(snap, raftstore.Member{ID: t.Member.ID, Address: t.Address})
	if err != nil {
		return false, err
	}
	claims, err := cluster.PlanTakeoverClaims(snap, here, lost, s.revision)
	if err != nil {
		return false, err
	}
	t.printLosses(voter.Address, claims.Outcomes)
	if ok, err := t.Ask(); err != nil || !ok {
		fmt.Fprintln(t.Out, "nothing was changed")
		return false, err
	}
	if err := t.refuseRunning(ctx, voter.Address); err != nil { // it may have returned during the question
		return false, err
	}
	err = t.apply(s, voter, lost, claims)
	return err == nil, err
}

// apply takes over from the voter, beside which the given nodes run.
func (t Takeover) apply(s *survivor, voter raftstore.Member, nodes []cluster.LocalNode, claims cluster.TakeoverClaims) error {
	revocations, err := cluster.Revoke(nodes)
	if err != nil {
		return err
	}
	revision, err := s.standAlone(t.Address, slices.Concat(revocations, claims.Changes)...)
	if err != nil {
		return err
	}
	fmt.Fprintf(t.Out, "done: member %s is now the only member of the cluster; revisions continue from %d\n", t.Member.ID, revision)
	for _, n := range nodes {
		fmt.Fprintf(t.Out, "node %s is out of service: its pods are replaced, unless they need the data of claims on it\n", n.Name)
	}
	if len(claims.Outcomes) > 0 {
		fmt.Fprintln(t.Out, "`wherry status` shows the replicated claims that still wait, with their commands")
	}
	_, err = fmt.Fprintf(t.Out, "later: %s\n", rejoinAdvice(cluster.MemberName(voter.ID)))
	return err
}
