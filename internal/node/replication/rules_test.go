package replication

import (
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// rule is a rule of the protocol, and the faults that break an invariant without the rule.
type rule struct {
	name     string
	remove   removal
	scenario scenario
	want     string // a part of the violation
}

// Parts of the violations.
const (
	lostWrite         = "an acknowledged write is lost"
	splitBrain        = "two nodes acknowledge"
	staleSecondary    = "the secondary could be promoted without"
	incompletePrimary = "the new primary's disk lacks"
	resyncInSync      = "a resync overwrites a secondary"
	noRecovery        = "the volume does not recover"
	noSecondReplica   = "the second copy does not recover"
	livelock          = "can change the record forever"
	fullCopy          = "needless full copy"
)

var primaryRules = []rule{
	{"the primary promotes only after Start", instead(call(replicas.Start), Action{Op: Promote}), inSync(powerLoss), staleSecondary},
	{"Start ends the Join", undo(replicas.Start, retainJoin), inSync(powerLoss, isolation), staleSecondary},
	{"Start yields to a ready secondary", accept(notReady, replicas.Start), inSync(diskError, powerLoss), lostWrite},
	{"Start refuses an Inconsistent disk", pretend(func(w *Worker, o *Observation) {
		if !isSecondary(w) && o.Disk == drbd.Inconsistent {
			o.Disk = drbd.Consistent
		}
	}), created(death, person), "partly overwritten"},
	{"the primary connects only once promoted", rewrite(func(w Worker, o Observation, a Action) Action {
		switch {
		case w.Node != w.Record.Primary || o.Promoted || o.Stopping || o.Disk <= drbd.Inconsistent || w.Record.Secret == "":
			return a
		case o.Link == drbd.StandAlone:
			return Action{Op: Connect}
		}
		o.Link = drbd.StandAlone
		return w.Next(o)
	}), inSync(powerLoss), resyncInSync},
	{"the primary resumes only after Alone", rewrite(func(_ Worker, o Observation, a Action) Action {
		if a.Change == replicas.Alone && o.Suspended {
			return Action{Op: Resume}
		}
		return a
	}), inSync(lostLink), staleSecondary},
	{"Alone is needed even if the record is not in sync", rewrite(func(w Worker, o Observation, a Action) Action {
		if a.Change == replicas.Alone && o.Suspended && !w.Record.InSync {
			return Action{Op: Resume}
		}
		return a
	}), created(lateCall, lostLink), staleSecondary},
	{"an Alone permits one Resume", undoBegin(func(before Worker, after *Worker, _ Action) {
		if before.Memory.Permit == MayResume {
			after.Memory.Permit = MayResume
		}
	}), inSync(lostLink, lostLink), staleSecondary},
	{"Alone ends the Join", undo(replicas.Alone, retainJoin), inSync(lostLink), staleSecondary},
	{"Alone yields to a wanted secondary", accept(notReady, replicas.Alone), inSync(drain), livelock},
	{"Alone follows a failure of the peer's disk", pretend(func(_ *Worker, o *Observation) {
		if o.PeerDisk == drbd.Diskless {
			o.PeerDisk = drbd.Unknown
		}
	}), inSync(diskDeath), "claims a second copy"},
	{"Synced waits for the end of the resync", pretend(func(_ *Worker, o *Observation) {
		if o.Promoted && o.Link == drbd.Resyncing {
			o.Link, o.PeerDisk = drbd.Connected, drbd.UpToDate
		}
	}), created(), resyncInSync},
	{"the primary drops a link that has an old secret", pretend(func(w *Worker, o *Observation) {
		if o.Link != drbd.StandAlone && w.Record.Secret != "" {
			w.Session.Dialed = w.Record.Secret
		}
	}), inSync(diskError), livelock},
	{"the primary reports a refused history", instead(call(replicas.Reject), Action{Op: Connect}),
		created(foreignHistory), noSecondReplica},
	{"the primary's own Disconnect is no refusal", undoBegin(func(before Worker, after *Worker, a Action) {
		if a.Op == Disconnect {
			after.Session.Dialed = before.Session.Dialed
		}
	}), inSync(shutdown), fullCopy},
}

var diskRules = []rule{
	{"the primary reports its failed disk", pretend(func(w *Worker, o *Observation) {
		w.Record.Failed = w.Record.Failed || !isSecondary(w) && o.Disk == drbd.Diskless
	}), created(diskError), lostWrite},
	{"the primary disconnects when its disk fails", pretend(func(w *Worker, o *Observation) {
		if !isSecondary(w) && o.Disk == drbd.Diskless && !w.Record.Failed {
			o.Link = drbd.StandAlone
		}
	}), inSync(diskError), "without its disk"},
	{"an interrupted Attach is no failure", pretend(func(w *Worker, o *Observation) {
		if !o.Promoted {
			w.Session.Access = Barred
		}
	}), scenario{created: true, strict: true, faults: []faults{killed}}, "needs a person"},
	{"a failed primary does not start", both(
		pretend(func(w *Worker, o *Observation) { w.Record.Failed = w.Record.Failed && o.Disk == drbd.Diskless }),
		accept(func(r *replicas.Record, _ *bool) { r.Failed = false }, replicas.Start)), created(diskError), lostWrite},
	{"a failed primary keeps its secondary", accept(func(r *replicas.Record, _ *bool) { r.Failed = false }, replicas.Drop),
		inSync(diskError, drop), lostWrite},
	{"Synced needs the primary's disk", rewrite(func(w Worker, o Observation, a Action) Action {
		if o.Promoted && o.Disk == drbd.Diskless && o.PeerDisk == drbd.UpToDate && !w.Record.InSync {
			return call(replicas.Synced)
		}
		return a
	}), inSync(lostLink, diskError), lostWrite},
	{"DRBD suspends a primary without data", func(p *protocol) { p.failsWithoutData = true }, inSync(lostLink, diskError), staleSecondary},
	{"a disconnect is forced", runs(Disconnect, func(c *drbdtest.Cluster, i int, _ Worker) error {
		c.DisconnectGracefully(i)
		return nil
	}), inSync(drain), livelock},
}

var secondaryRules = []rule{
	{"a reboot ends the Join", func(p *protocol) {
		p.reboot = func(w Worker) Worker {
			return Worker{Node: w.Node, Record: w.Record, Session: Session{Joined: w.Session.Joined}}
		}
	}, created(powerLoss), resyncInSync},
	{"Detach ends the Join", undoBegin(func(before Worker, after *Worker, a Action) {
		if a.Op == Detach {
			after.Session.Joined = before.Session.Joined
		}
	}), created(diskError), resyncInSync},
	{"a secondary that may lack writes leaves", instead(call(replicas.Leave), Action{}), inSync(powerLoss, powerLoss), noRecovery},
	{"Leave ends the Join", undo(replicas.Leave, retainJoin), inSync(powerLoss, powerLoss), livelock},
	{"the kernels compare the secret", runs(Connect, func(c *drbdtest.Cluster, i int, w Worker) error {
		return c.Connect(i, otherNode(w), "", isSecondary(&w))
	}), inSync(shutdown), fullCopy},
	{"the secondary discards its changes", runs(Connect, func(c *drbdtest.Cluster, i int, w Worker) error {
		return c.Connect(i, otherNode(w), w.Record.Secret, false)
	}), inSync(powerLoss), fullCopy},
	{"a rejected secondary gets new metadata", runs(Format, nothing), created(foreignHistory), livelock},
	{"a new secondary gets new metadata",
		undo(replicas.Replace, func(_ replicas.Record, after *replicas.Record) { after.Rejected = false }),
		inSync(replacement, atRest(replacement)).withSpare(), staleSecondary},
	{"Promote needs Want", both(
		pretend(func(w *Worker, _ *Observation) { w.Record.Wanted = w.Record.InSync }),
		accept(func(r *replicas.Record, _ *bool) { r.Wanted = true }, replicas.Promote)), inSync(), livelock},
	{"Promote needs InSync", both(
		func(p *protocol) {
			p.decide = func(r replicas.Record, f replicas.Observation) (replicas.Change, bool) {
				r.InSync = r.Secret != ""
				return replicas.Decide(r, f)
			}
		},
		accept(func(r *replicas.Record, _ *bool) { r.InSync = true }, replicas.Promote, replicas.Want)),
		inSync(lostLink, death), staleSecondary},
	{"Promote follows a Disconnect", pretend(func(w *Worker, o *Observation) {
		if isSecondary(w) && w.Record.Wanted && w.Session.Joined == w.Record.Secret {
			o.Link = drbd.StandAlone
		}
	}), inSync(drain), incompletePrimary},
	{"Promote follows a Flush", runs(Flush, nothing), inSync(death), incompletePrimary},
	{"a secondary that is not UpToDate leaves", pretend(func(w *Worker, o *Observation) {
		if isSecondary(w) && o.Disk > drbd.Diskless {
			o.Disk = drbd.UpToDate
		}
	}), inSync(meddling), resyncInSync},
	{"Promote needs a disk", pretend(func(w *Worker, o *Observation) {
		if isSecondary(w) && w.Record.Wanted && o.Disk == drbd.Diskless {
			o.Disk = drbd.UpToDate
			w.Memory.Permit = Flushed
		}
	}), inSync(drain, diskError), incompletePrimary},
	{"Promote ends the Join", undo(replicas.Promote, retainJoin), inSync(isolation), fullCopy},
}

var stepDownRules = []rule{
	{"a deposed primary steps down", rewrite(func(w Worker, o Observation, a Action) Action {
		if o.Promoted && w.Node != w.Record.Primary {
			return Action{}
		}
		return a
	}), inSync(drain), "former role"},
	{"a step-down disconnects first", pretend(func(w *Worker, o *Observation) {
		if o.Promoted && (o.Stopping || w.Node != w.Record.Primary || w.Session.Access == Barred) {
			o.Link = drbd.StandAlone
		}
	}), inSync(shutdown, lostLink), resyncInSync},
	{"a step-down kills before it resumes", rewrite(func(_ Worker, o Observation, a Action) Action {
		if a.Op == Evict && o.Suspended {
			return Action{Op: Resume}
		}
		return a
	}), inSync(shutdown), staleSecondary},
	{"a step-down resumes before it unmounts", pretend(func(w *Worker, o *Observation) {
		o.Suspended = o.Suspended && w.Memory.Permit != Evicted
	}), inSync(shutdown), noRecovery},
	{"a step-down is finished once begun", pretend(func(w *Worker, _ *Observation) {
		if w.Session.Access == Barred {
			w.Session.Access = Closed
		}
	}), inSync(shutdown), staleSecondary},
	{"a new noded kills again", pretend(func(w *Worker, _ *Observation) {
		if w.Session.Access == Barred && w.Memory.Permit == NoPermit {
			w.Memory.Permit = Evicted
		}
	}), inSync(shutdown, killed), staleSecondary},
}

var recordRules = []rule{
	{"a change compares the epoch", func(p *protocol) {
		p.apply = func(r replicas.Record, c replicas.Change, ready bool) (replicas.Record, error) {
			if c.Kind != replicas.Verify {
				c.Epoch = r.Epoch
			}
			return r.Apply(c, ready)
		}
	}, created(lateCall, lostLink), staleSecondary},
	{"a node ignores older records", func(p *protocol) {
		p.receive = func(w Worker, r replicas.Record) Worker {
			if r.Unverified == 0 {
				w.Record.Epoch = 0
			}
			return w.Receive(r)
		}
	}, inSync(lostLink, lateRecord, restore), staleSecondary},
}

var restoreRules = []rule{
	{"a restored record is unverified", func(p *protocol) {
		p.restored = func(r replicas.Record, epoch uint64) replicas.Record {
			r.Epoch = epoch
			return r
		}
	}, inSync(lostLink, restore), staleSecondary},
	{"an unverified record refuses changes", accept(func(r *replicas.Record, _ *bool) { r.Unverified = 0 },
		replicas.Start, replicas.Alone, replicas.Leave, replicas.Join), inSync(drain, restore), splitBrain},
	{"both nodes verify", accept(func(r *replicas.Record, _ *bool) { r.SecondaryVerified = true }, replicas.Verify),
		inSync(drain, restore), splitBrain},
	{"the later record wins", verifyWith(func(_ replicas.Record, c *replicas.Change) { c.Stored = replicas.Record{} }),
		inSync(lostLink, restore), staleSecondary},
	{"Verify names its restore", verifyWith(func(r replicas.Record, c *replicas.Change) { c.Epoch = r.Unverified }),
		inSync(restore, lateCall, lostLink, restore), staleSecondary},
	{"the nodes of the later record verify too", undo(replicas.Verify, func(before replicas.Record, after *replicas.Record) {
		for _, name := range names {
			if name != before.Primary && name != before.Secondary && after.Awaits(name) {
				*after, _ = after.Apply(replicas.Change{Kind: replicas.Verify, Node: name, Epoch: after.Unverified}, false)
			}
		}
	}), inSync(replacement, atRest(drain), restore).withSpare(), splitBrain},
	{"a verified record skips the lost epochs", undo(replicas.Verify, func(before replicas.Record, after *replicas.Record) {
		if after.Unverified == 0 {
			after.Epoch = before.Epoch + 1
		}
	}), created(restore), noSecondReplica},
	{"a verified record cancels a late request to verify", func(p *protocol) {
		p.receive = func(w Worker, r replicas.Record) Worker {
			if r.Unverified == 0 && r.Epoch <= w.Record.Epoch {
				return w
			}
			return w.Receive(r)
		}
	}, inSync(restore, lateRecord, cutLink), noRecovery},
	{"Force sets Rejected",
		undo(replicas.Force, func(before replicas.Record, after *replicas.Record) { after.Rejected = before.Rejected }),
		inSync(replacement, atRest(restore), impatience).withSpare(), staleSecondary},
	{"a node stores its record", func(p *protocol) {
		p.restart = func(w Worker) Worker { return Worker{Node: w.Node, Session: w.Session} }
	}, inSync(lostLink, killed, restore), staleSecondary},
}

// TestEachRuleIsNeeded removes each rule, and expects a counterexample where the complete protocol has none.
// With -v, it prints the counterexamples.
func TestEachRuleIsNeeded(t *testing.T) {
	for _, r := range slices.Concat(primaryRules, diskRules, secondaryRules, stepDownRules, recordRules, restoreRules) {
		t.Run(r.name, func(t *testing.T) { expectViolation(t, r) })
	}
}

// The rule "a Connect ends the permit" is only a precaution. A permit to resume is left over if Alone was for the peer's failed disk. The
// record is in sync again only after the primary's call Synced, and every call ends the permit too.
func TestConnectNeedNotEndThePermit(t *testing.T) {
	p := wherry()
	leftOver := false
	undoBegin(func(before Worker, after *Worker, a Action) {
		if a.Op == Connect {
			after.Memory.Permit = before.Memory.Permit
			leftOver = leftOver || before.Memory.Permit == MayResume
		}
	})(&p)
	states, c := explore(p, inSync(diskError, plainFaults))
	if c != nil || !leftOver {
		t.Fatalf("a permit was left over: %v; the counterexample: %v", leftOver, c)
	}
	t.Logf("%d states", states)
}

// TestEachExceptionIsNeeded shows how each of the listed losses comes about.
func TestEachExceptionIsNeeded(t *testing.T) {
	deny := func(e exception) removal { return func(p *protocol) { p.denied = e } }
	for _, r := range []rule{
		{"an unreported failure of the primary's disk", deny(unreportedFailure), inSync(diskError, powerLoss, isolation), lostWrite},
		{"the only usable copy fails", deny(onlyReplicaFails), inSync(lostLink, diskError), lostWrite},
		{"the secondary reboots and the primary dies", deny(waitsForPerson), inSync(powerLoss, death), "waits for a person"},
		{"a person promotes a stale copy", deny(acceptedLoss), inSync(powerLoss, death, person), lostWrite},
	} {
		t.Run(r.name, func(t *testing.T) { expectViolation(t, r) })
	}
}

func expectViolation(t *testing.T, r rule) {
	t.Helper()
	p := wherry()
	if _, c := explore(p, r.scenario); c != nil {
		t.Fatalf("the complete protocol fails: %v", c)
	}
	r.remove(&p)
	states, c := explore(p, r.scenario)
	if c == nil {
		t.Fatalf("no counterexample in %d states: either the rule is needless, or the model is too weak", states)
	}
	if !strings.Contains(c.violation, r.want) {
		t.Errorf("want a violation with %q", r.want)
	}
	t.Log(c)
}
