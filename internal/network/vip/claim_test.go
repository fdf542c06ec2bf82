package vip

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
)

// TestTakeover counts the steps from the holder's last answer until another node takes over.
func TestTakeover(t *testing.T) {
	holder, own := link.MAC{1}, link.MAC{2}
	for rank := range 20 {
		c := Claim{Rank: rank}
		for range 10 {
			c.Step()
			c.Answered(holder, own)
		}
		n := 1
		for c.Step() == Probe {
			n++
		}
		if took := time.Duration(n) * Interval; !c.Held || took > 3*time.Second || rank < maxRank && n != Patience+1+rank {
			t.Errorf("rank %d: held %v after %v", rank, c.Held, took)
		}
	}
}

// TestClaims checks which of two conflicting claims wins.
func TestClaims(t *testing.T) {
	low, high := link.MAC{1}, link.MAC{2}
	for name, tt := range map[string]struct {
		steps int
		own   link.MAC
		lost  bool
	}{
		"both at the same time, lower":  {1, low, false},
		"both at the same time, higher": {1, high, true},
		"a later claim":                 {2, low, true},
	} {
		c := Claim{Held: true, steps: tt.steps}
		if by := (link.MAC{low[0] + high[0] - tt.own[0]}); c.Answered(by, tt.own) != tt.lost || c.Held == tt.lost {
			t.Errorf("%s: held is %v, want the address lost: %v", name, c.Held, tt.lost)
		}
	}
}

// TestRelease checks that a node acquires an address at once when the holder itself probes for it, and that a node
// waits after its link was down.
func TestRelease(t *testing.T) {
	holder, own := link.MAC{1}, link.MAC{2}
	c := Claim{}
	c.Answered(holder, own)
	c.Asked(link.MAC{3})
	if c.Step() != Probe {
		t.Error("took the address over because another node asked for it")
	}
	c.Asked(holder)
	if c.Step() != Acquire {
		t.Error("did not take over an address that was given up")
	}
	if !c.Disconnected() || c.Held {
		t.Error("holds an address without a link")
	}
	for range settle {
		if c.Step() != Probe {
			t.Fatal("took the address over before the switch forwards")
		}
	}
}
