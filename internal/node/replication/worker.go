// Package replication decides what a node does next with its replica of a replicated volume. It has only pure functions, and its tests
// search their states together with those of volumestate/replicas and DRBD. docs/internals/replication-protocol.md explains the protocol.
//
// A volume has one worker, which repeats these steps in this order, one action at a time:
//
//  1. pass new records to [Worker.Receive], and store the worker's Record
//  2. observe the device, and call [Worker.Next]
//  3. call [Worker.Begin], and store the worker's Session
//  4. carry out the action; pass the record in a call's answer to Receive, and store the Record
//  5. call [Worker.Finish], and store the Session
package replication

import "github.com/wherry-project/wherry/internal/volumestate/replicas"

// Worker is what a node knows of a volume. Its parts differ in what they survive.
type Worker struct {
	Node string
	// Record is the latest record that the node has received. It is stored durably.
	Record replicas.Record
	// Session is stored in /run: it must survive noded, and must not survive a reboot.
	Session Session
	// Memory is lost with noded.
	Memory Memory
}

// Session describes the kernel's device.
type Session struct {
	// Joined is the secret of this node's last Join. The node holds it until it detaches its device or reboots.
	Joined string
	// Dialed is the secret with which this node has connected as the primary.
	Dialed string
	Access Access
}

// Access says whether pods may use the volume.
type Access uint8

// The kinds of access.
const (
	Closed Access = iota
	// Open lets pods mount the volume and start containers.
	Open
	// Barred is Closed after a step-down has begun. The step-down must be finished, even if its reason has gone.
	Barred
)

// Memory is what the running worker remembers.
type Memory struct {
	// Verify identifies the restore that waits for this node's Verify, or is zero.
	Verify uint64
	Permit Permit
}

// Permit is the result of an action that a later action needs.
type Permit uint8

// The permits.
const (
	NoPermit Permit = iota
	// MayPromote and MayResume come from the answer to the node's own call.
	MayPromote
	MayResume
	// Flushed, Formatted and Evicted say that Flush, Format or Evict has succeeded.
	Flushed
	Formatted
	Evicted
)

// Receive takes a record from an assignment or an answer. Records may arrive out of order.
func (w Worker) Receive(r replicas.Record) Worker {
	switch {
	case r.Awaits(w.Node):
		w.Memory.Verify = r.Unverified
	case r.Unverified == 0 && r.Epoch > w.Record.Epoch:
		w.Record = r
		w.Memory.Verify = 0
	case r.Unverified == 0 && r.Epoch >= w.Memory.Verify: // the record that awaited the node has arrived after the verified record
		w.Memory.Verify = 0
	}
	return w
}

// Begin returns the worker as it must be stored before an action starts. For a Join, secret is a new random string.
func (w Worker) Begin(a Action, secret string) Worker {
	switch a.Op {
	case Call, Connect:
		w.Memory.Permit = NoPermit
	case Promote:
		w.Memory.Permit = NoPermit
		w.Session = Session{}
	case Resume:
		if w.Memory.Permit == MayResume {
			w.Memory.Permit = NoPermit
		}
	case Disconnect:
		w.Session.Dialed = ""
	case Detach, Format:
		w.Session = Session{}
	case Admit:
		w.Session.Access = Open
	case Evict:
		w.Session.Access = Barred
	}
	if a.Change == replicas.Join {
		w.Session.Joined = secret
	}
	return w
}

// Request returns the change that a Call sends, after Begin.
func (w Worker) Request(kind replicas.Kind) replicas.Change {
	c := replicas.Change{Kind: kind, Node: w.Node, Epoch: w.Record.Epoch}
	switch kind {
	case replicas.Join:
		c.Secret = w.Session.Joined
	case replicas.Verify:
		c.Epoch = w.Memory.Verify
		c.Stored = w.Record
	}
	return c
}

// Finish returns the worker after an action that has succeeded. A call without an answer has not succeeded, even if a later
// record shows its change.
func (w Worker) Finish(a Action) Worker {
	switch {
	case a.Change == replicas.Start, a.Change == replicas.Promote:
		w.Memory.Permit = MayPromote
	case a.Change == replicas.Alone, a.Change == replicas.Reject:
		w.Memory.Permit = MayResume
	case a.Change == replicas.Verify:
		w.Memory.Verify = 0
	case a.Op == Flush:
		w.Memory.Permit = Flushed
	case a.Op == Format:
		w.Memory.Permit = Formatted
	case a.Op == Evict:
		w.Memory.Permit = Evicted
	case a.Op == Connect && w.Node == w.Record.Primary:
		w.Session.Dialed = w.Record.Secret
	}
	return w
}
