package announce

import (
	"bytes"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
)

const (
	// interval is the time between two steps of a claim.
	interval = 300 * time.Millisecond
	// patience is how many probes in a row remain unanswered before a node takes an address over. The kernel
	// of the holder answers them, so a busy machine or a stopped noded loses no address.
	patience = 3
	// maxRank limits how many steps a node waits for those before it. With patience it keeps a takeover
	// below three seconds.
	maxRank = 3
	// settle is how many steps a node waits after its link has come up. A switch with the spanning tree protocol
	// forwards nothing for up to 30 seconds, in which the node could not hear a holder.
	settle = 110
	// repeat is the number of steps after which a holder announces its address again. It ends the state in
	// which two nodes hold an address, because they could not reach each other for a while.
	repeat = 33
)

// claim is the state of one address on this node. It is changed only by its methods.
type claim struct {
	rank int
	held bool
	// steps is the number of steps since the node has held the address or, on other nodes, since another
	// machine has last answered for it.
	steps int
	// holder is the last machine that answered.
	holder link.MAC
}

type action int

const (
	wait action = iota
	probe
	take
	announce
)

// step returns what to do next. It is called once per interval.
func (c *claim) step() action {
	c.steps++
	switch {
	case !c.held && c.steps > patience+min(c.rank, maxRank):
		c.held, c.steps = true, 0
		return take
	case !c.held:
		return probe
	case c.steps == 1, c.steps == 4, c.steps%repeat == 0: // the first announcements can get lost
		return announce
	}
	return wait
}

// answered notes that another machine has claimed the address, and reports whether this node must give it up. The
// latest claim counts. If two nodes take over at once, the one with the lower MAC address keeps the address.
func (c *claim) answered(by, own link.MAC) (lost bool) {
	if c.held && c.steps < 2 && bytes.Compare(own[:], by[:]) < 0 {
		return false
	}
	lost = c.held
	c.held, c.steps, c.holder = false, 0, by
	return lost
}

// asked notes that another machine looks for a holder. If it was the holder itself, it has given the address up.
func (c *claim) asked(by link.MAC) {
	if !c.held && by == c.holder {
		c.steps = max(c.steps, patience)
	}
}

// disconnected notes that the link is down, and reports whether this node must give the address up.
func (c *claim) disconnected() (lost bool) {
	lost = c.held
	c.held, c.steps, c.holder = false, -settle, link.MAC{}
	return lost
}
