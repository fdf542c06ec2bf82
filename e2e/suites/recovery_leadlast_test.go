package suites

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestMembersLeadLast kills the leader ten times, with the default timeouts. In every other round only the member with
// lead: last has the newest entry, so it must win.
func TestMembersLeadLast(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.NewBed(t, "lead-last", 3, 0, "heartbeat-timeout: 450ms\n")}
	d.Check(d.Bed.Stop(t.Context(), "c1", "")) // the first by name
	d.Sh("c1", "echo 'lead: last' >>/etc/wherry/controld.yaml")
	before, err := os.ReadFile(d.Bed.LogFile("c1", "controld"))
	d.Check(err)
	d.Start("c1")
	d.Says("c1", "follower,lead-last", "wherry", "cluster", "members")
	for round := range 10 {
		leader, other := otherLeader(d)
		if round%2 == 1 {
			d.Check(d.Bed.Kill(t.Context(), other, ""))
			d.Soon("c1", "", "wherry", "annotate", "--overwrite", "namespace", "default", fmt.Sprint("round=", round))
		}
		d.Check(d.Bed.Kill(t.Context(), leader, ""))
		d.Start(other)
		harness.Eventually(t, func() error {
			if now, _ := otherLeader(d); now != other {
				return fmt.Errorf("%s leads, want %s", now, other)
			}
			return nil
		})
		d.Start(leader)
	}
	otherLeader(d)
	out, err := d.Try(testbed.Client, "", "wherry", "cluster", "members", "transfer-leadership", "c1")
	if err == nil || !strings.Contains(err.Error(), "lead: last") {
		t.Errorf("transfer to c1: %v\n%s", err, out)
	}

	log, err := os.ReadFile(d.Bed.LogFile("c1", "controld"))
	d.Check(err)
	log = log[len(before):]
	terms := leaderships(d, string(log))
	t.Logf("c1 led %d times, for %v", len(terms), terms)
	if len(terms) < 5 {
		t.Errorf("c1 has won %d elections, want at least 5", len(terms))
	}
	for _, took := range terms {
		if took > 5*time.Second {
			t.Errorf("c1 led for %v", took)
		}
	}
	if strings.Contains(string(log), "group=controllers") {
		t.Error("c1 has started the controllers")
	}
}

// otherLeader waits until c1 follows c2 or c3, and returns the leader and the other of the two.
func otherLeader(d *harness.Cluster) (leader, other string) {
	d.Helper()
	row := regexp.MustCompile(`(?m)^(c[23]) +Ready +leader `)
	harness.Eventually(d, func() error {
		out, err := d.Try("c1", "", "wherry", "cluster", "members")
		found := row.FindStringSubmatch(out)
		if err != nil || found == nil {
			return fmt.Errorf("neither c2 nor c3 leads: %v\n%s", err, out)
		}
		leader = found[1]
		return nil
	})
	return leader, map[string]string{"c2": "c3", "c3": "c2"}[leader]
}

// leaderships returns how long a member has led each time, according to Raft's messages in its log.
func leaderships(d *harness.Cluster, log string) (terms []time.Duration) {
	d.Helper()
	var since time.Time
	for _, m := range regexp.MustCompile(`(?m)^time=(\S+) .*entering (leader|follower) state`).FindAllStringSubmatch(log, -1) {
		at, err := time.Parse(time.RFC3339, m[1])
		d.Check(err)
		if m[2] == "leader" {
			since = at
		} else if !since.IsZero() {
			terms = append(terms, at.Sub(since))
			since = time.Time{}
		}
	}
	if !since.IsZero() {
		terms = append(terms, time.Since(since))
	}
	return terms
}
