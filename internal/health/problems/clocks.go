package problems

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// clock is the clock of one machine, relative to the observer's.
type clock struct {
	machine api.Key
	skew    time.Duration
	since   time.Time
}

// checkClocks compares each clock with the median of all machines, since the observer's own clock may
// be wrong.
func checkClocks(s *search) {
	clocks := sortedClocks(s)
	for _, c := range clocks {
		offset := c.skew - medianSkew(clocks)
		if offset.Abs() < assignment.MaxSkew {
			continue
		}
		direction := "behind"
		if offset > 0 {
			direction = "ahead of"
		}
		s.add(&Finding{
			Key:    c.machine,
			Aspect: aspectClock,
			Reason: "ClockSkew",
			Since:  c.since,
			Cause: fmt.Sprintf("its clock is %s %s the other machines, which disturbs certificates and schedules",
				duration.HumanDuration(offset.Abs()), direction),
			Advice: "Turn on time synchronization",
			Remedy: remedy.On(c.machine.Name, "sudo timedatectl set-ntp true"),
		})
	}
}

// sortedClocks returns the clocks of the machines that answer, by skew.
func sortedClocks(s *search) []clock {
	var clocks []clock
	for _, n := range s.allNodes {
		if vitals, ok := s.Nodes[n.Name]; ok && placement.NodeReady(n) {
			clocks = append(clocks, clock{nodeKey(n.Name), vitals.Skew, vitals.SkewSince})
		}
	}
	for _, m := range s.Members {
		if _, isNode := s.Nodes[m.Name]; m.Answers && !isNode {
			clocks = append(clocks, clock{memberKey(m.Name), m.Skew, m.Since})
		}
	}
	slices.SortStableFunc(clocks, func(a, b clock) int { return cmp.Compare(a.skew, b.skew) })
	return clocks
}

// medianSkew returns the skew in the middle. Of two, it returns the skew that is closer to the
// observer's clock.
func medianSkew(sorted []clock) time.Duration {
	lower := sorted[(len(sorted)-1)/2].skew
	upper := sorted[len(sorted)/2].skew
	if upper.Abs() < lower.Abs() {
		return upper
	}
	return lower
}
