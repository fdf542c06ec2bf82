package replication

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// protocol is the code under test. A test removes a rule by replacing a function.
type protocol struct {
	next     func(Worker, Observation) Action
	begin    func(Worker, Action, string) Worker
	receive  func(Worker, replicas.Record) Worker
	apply    func(replicas.Record, replicas.Change, bool) (replicas.Record, error)
	decide   func(replicas.Record, replicas.Observation) (replicas.Change, bool)
	restored func(replicas.Record, uint64) replicas.Record
	// These stand for the code around the pure functions.
	command          func(c *drbdtest.Cluster, i int, w Worker, op Op) error
	restart, reboot  func(Worker) Worker
	failsWithoutData bool
	// denied is an exception that the checks do not make.
	denied exception
}

func wherry() protocol {
	return protocol{
		next:     Worker.Next,
		begin:    Worker.Begin,
		receive:  Worker.Receive,
		apply:    replicas.Record.Apply,
		decide:   replicas.Decide,
		restored: replicas.Record.Restored,
		command:  command,
		restart:  func(w Worker) Worker { return Worker{Node: w.Node, Record: w.Record, Session: w.Session} },
		reboot:   func(w Worker) Worker { return Worker{Node: w.Node, Record: w.Record} },
	}
}

// command carries out an operation other than Call, as the comments of the operations say.
func command(c *drbdtest.Cluster, i int, w Worker, op Op) error {
	switch op {
	case Attach:
		if c.Attach(i) == nil {
			return nil
		}
		return errors.Join(c.Format(i, false), c.Attach(i))
	case Format:
		return errors.Join(c.Detach(i), c.Format(i, false), c.Attach(i))
	case Detach:
		return c.Detach(i)
	case Connect:
		if w.Node == w.Record.Primary {
			return c.Connect(i, index(w.Record.Secondary), w.Record.Secret, false)
		}
		return c.Connect(i, index(w.Record.Primary), w.Record.Secret, true)
	case Disconnect:
		c.Disconnect(i)
	case Promote:
		return c.Promote(i)
	case Demote:
		return c.Demote(i)
	case Resume:
		c.Resume(i)
	case Flush:
		return c.Flush(i)
	case Evict:
		c.Kill(i)
	case Unmount:
		return c.Unmount(i)
	}
	return nil
}

// transition is one event, applied to a state.
type transition struct {
	systemState
	*protocol
	// strict means that at most one fault has happened to a volume that was in sync.
	strict bool
	// rewinds means that a later fault may need an older record.
	rewinds   bool
	committed bool
	violation string
	story     *[]string // nil during the search
}

// event changes the state of a transition, and reports whether it can happen. i is the node that it concerns.
type event struct {
	global bool // it concerns no node
	happen func(t *transition, i int) bool
	// limits is the event of which this event is a part, or nil.
	limits *event
}

// run applies an event and the checks.
func (t *transition) run(e *event, i int) bool {
	if !e.happen(t, i) {
		return false
	}
	if t.violation == "" {
		t.violation = t.checkWrites(t.denied)
	}
	if t.violation == "" {
		t.violation = t.checkReplicas()
	}
	if !t.rewinds {
		t.backup, t.previous = replicas.Record{}, replicas.Record{}
		if t.late.Kind != "" {
			if _, err := t.apply(t.record, t.late, false); errors.Is(err, replicas.ErrConflict) {
				t.late = replicas.Change{} // it can never succeed
			}
		}
	}
	t.normalize()
	return true
}

// say adds a line to the story. It takes strings, because other arguments would be allocated during the search.
func (t *transition) say(words ...string) bool {
	if t.story != nil {
		line := ""
		for _, word := range words {
			line += word
		}
		*t.story = append(*t.story, line)
	}
	return true
}

// progress lists what happens without a fault. Each event may be put off for any time, but not forever.
var progress = []*event{
	{happen: (*transition).deliver},
	{happen: (*transition).observe},
	{happen: (*transition).act},
	{happen: func(t *transition, i int) bool {
		what := t.kernel.Advance(i)
		return what != "" && t.say(names[i], "'s kernel ", what)
	}},
	{happen: func(t *transition, i int) bool {
		was := t.nodes[i].away
		t.nodes[i].away = false
		return was && t.say(names[i], " reaches the control plane again")
	}},
	{happen: func(t *transition, i int) bool {
		was := t.nodes[i].stopping
		t.nodes[i].stopping = false
		return was && t.say(names[i], "'s shutdown is cancelled")
	}},
	{global: true, happen: func(t *transition, _ int) bool {
		c, ok := t.decide(t.record, t.observation())
		return ok && t.commit(c, "the controller's ")
	}},
	{global: true, happen: func(t *transition, _ int) bool {
		c := t.late
		t.late = replicas.Change{}
		return c.Kind != "" && t.commit(c, "the late ")
	}},
	{global: true, happen: func(t *transition, _ int) bool {
		kind := t.late.Kind
		t.late = replicas.Change{}
		return kind != "" && t.say("the late ", string(kind), " is lost")
	}},
}

func (t *transition) deliver(i int) bool { return t.deliverRecord(i, t.record, " receives the record") }

func (t *transition) deliverRecord(i int, r replicas.Record, what string) bool {
	n := &t.nodes[i]
	// A node gets the records of the volumes of which it has, or is to have, a replica.
	concerned := n.Node == r.Primary || n.Node == r.Secondary || n.Node == n.Record.Primary || n.Node == n.Record.Secondary
	if !t.reachable(i) || !concerned || n.action.Op != "" {
		return false
	}
	before := n.Worker
	n.Worker = t.receive(before, r)
	return n.Worker != before && t.say(names[i], what)
}

func (t *transition) observe(i int) bool {
	n, m := &t.nodes[i], &t.kernel.Machines[i]
	if n.life != alive || n.action.Op != "" {
		return false
	}
	n.action = t.next(n.Worker, Observation{State: m.State(), Mounted: m.Mounted, Stopping: n.stopping})
	if n.action.Op == "" {
		return false
	}
	n.Worker = t.begin(n.Worker, n.action, newSecret)
	if n.Session.Access == Open && m.State().Promoted {
		m.Mounted, m.Writer = true, true
	}
	if t.story != nil {
		t.say(n.Node, " sees ", describe(m.State()), ", and begins ", cmp.Or(string(n.action.Change), string(n.action.Op)))
	}
	return true
}

func describe(s drbd.State) string {
	if !s.Attached() {
		return "no device"
	}
	text := fmt.Sprintf("%v %v/%v", s.Link, s.Disk, s.PeerDisk)
	if s.Promoted {
		text += " promoted"
	}
	if s.Suspended {
		text += " suspended"
	}
	return text
}

func (t *transition) act(i int) bool {
	n := &t.nodes[i]
	a := n.action
	n.action = Action{}
	var succeeded bool
	switch {
	case a.Op == "":
		return false
	case a.Op == Call && n.away:
		t.say(n.Node, "'s ", string(a.Change), " does not reach the control plane")
	case a.Op == Call:
		succeeded = t.commit(n.Request(a.Change), n.Node, "'s ")
		n.Worker = t.receive(n.Worker, t.record)
	default:
		succeeded = t.runCommand(i, a.Op)
	}
	if succeeded {
		n.Worker = n.Finish(a)
	}
	return true
}

func (t *transition) runCommand(i int, op Op) bool {
	if op == Promote && t.state(i).Disk == drbd.Inconsistent {
		t.violation = "a copy is promoted that a resync has partly overwritten"
	}
	if t.command(&t.kernel, i, t.nodes[i].Worker, op) != nil {
		t.say(names[i], "'s ", string(op), " fails")
		return false
	}
	return t.say(names[i], "'s ", string(op), " is done")
}

// commit applies a change to the record, and reports whether it has succeeded.
func (t *transition) commit(c replicas.Change, whose ...string) bool {
	ready := t.observation().SecondaryReady
	before := t.record
	after, err := t.apply(before, c, ready)
	if t.story != nil {
		result := "commits: " + describeRecord(after)
		if err != nil {
			result = "fails: " + err.Error()
		}
		t.say(append(whose[:len(whose):len(whose)], string(c.Kind), " ", result)...)
	}
	if err != nil {
		return false
	}
	t.record = after
	t.committed = after != before
	t.previous = before
	if after.Primary != t.drained {
		t.drained = ""
	}
	if c.Kind == replicas.Reject && t.strict && !t.kernel.Machines[index(before.Secondary)].Foreign {
		t.violation = "a single fault causes a needless full copy"
	}
	p := index(after.Primary)
	if c.Kind == replicas.Promote && !t.kernel.Machines[p].Durable {
		t.violation = "the new primary's disk lacks an acknowledged write"
	}
	if c.Kind == replicas.Start && t.denied != unreportedFailure && t.nodes[p].rebooted && !before.Failed && !(before.InSync && ready) {
		t.declareComplete(p)
	}
	return true
}

func describeRecord(r replicas.Record) string {
	text := "primary " + r.Primary + ", secondary " + r.Secondary
	for _, flag := range []struct {
		name string
		set  bool
	}{
		{"joined", r.Secret != ""}, {"in sync", r.InSync}, {"wanted", r.Wanted}, {"failed", r.Failed}, {"rejected", r.Rejected},
		{"unverified", r.Unverified != 0},
	} {
		if flag.set {
			text += ", " + flag.name
		}
	}
	return text
}
