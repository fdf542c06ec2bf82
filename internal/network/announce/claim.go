package announce

import (
	"bytes"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
)

const (
	// interval is the time between two steps of a claim.
	interval = 300 * time.Millisecond
	// patience is the number of consecutive unanswered probes after which a node acquires an address. The
	// holder's kernel answers the probes, so a busy machine or a stopped noded does not lose its addresses.
	patience = 3
	// maxRank limits the extra steps that a node waits for nodes of lower rank. Together with patience,
	// it keeps a takeover below three seconds.
	maxRank = 3
	// settle is how many steps a node waits after its link has come up. A switch with the spanning tree protocol
	// forwards nothing for up to 30 seconds, during which the holder's answers cannot arrive.
	settle = 110
	// repeat is the number of steps between a holder's periodic announcements. They resolve the conflict
	// if two nodes hold an address after a network partition.
	repeat = 33
)

// claim is the state of one address on this node. It is changed only by its methods.
type claim struct {
	rank int
	held bool
	// steps counts the steps since this node acquired the address or, if the node is not the holder,
	// since another machine last answered for the address.
	steps int
	// holder is the last machine that answered.
	holder link.MAC
}

type action int

const (
	wait action = iota
	probe
	acquire
	announce
)

// step returns what to do next. It is called once per interval.
func (c *claim) step() action {
	c.steps++
	switch {
	case !c.held && c.steps > patience+min(c.rank, maxRank):
		c.held, c.steps = true, 0
		return acquire
	case !c.held:
		return probe
	case c.steps == 1, c.steps == 4, c.steps%repeat == 0: // the first announcements can get lost
		return announce
	}
	return wait
}

// answered records that another machine has claimed the address, and reports whether this node must release the
// address. The latest claim wins, except that the lower MAC address wins if two nodes acquire the address at once.
func (c *claim) answered(by, own link.MAC) (lost bool) {
	if c.held && c.steps < 2 && bytes.Compare(own[:], by[:]) < 0 {
		return false
	}
	lost = c.held
	c.held, c.steps, c.holder = false, 0, by
	return lost
}

// asked records a probe from another machine. A probe from the holder means that the holder has released the address,
// so this node stops waiting for its answer.
func (c *claim) asked(by link.MAC) {
	if !c.held && by == c.holder {
		c.steps = max(c.steps, patience)
	}
}

// disconnected records that the link is down, and reports whether this node must release the address.
func (c *claim) disconnected() (lost bool) {
	lost = c.held
	c.held, c.steps, c.holder = false, -settle, link.MAC{}
	return lost
}
