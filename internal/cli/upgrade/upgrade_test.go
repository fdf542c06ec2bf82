package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// restartTime is how long the daemons of a fake host take to start.
const restartTime = 40 * time.Second

// fakeHost is a machine with a member, a node, or both.
type fakeHost struct {
	member             *Member
	node               string
	address            string
	installed, offered string
	running            string
	upAt               time.Time
	// fails has the errors of actions. If crashes is set, the new version fails ten seconds after its start.
	fails   map[Action]error
	crashes bool
}

func (h *fakeHost) isUp() bool {
	crashed := h.crashes && h.running == "2" && time.Since(h.upAt) > 10*time.Second
	return !time.Now().Before(h.upAt) && !crashed
}

// fakeCluster has hosts with version 1, which are offered version 2.
type fakeCluster struct {
	t         *testing.T
	hosts     []*fakeHost
	installed []string // the hosts, in the order of their upgrades
	out       strings.Builder
	round     Round
}

// newCluster returns a cluster with hosts such as c1:leader+node or n1:node.
func newCluster(t *testing.T, hosts string) *fakeCluster {
	c := &fakeCluster{t: t}
	for i, text := range strings.Fields(hosts) {
		name, roles, _ := strings.Cut(text, ":")
		h := &fakeHost{address: fmt.Sprint("10.0.0.", i+1), installed: "1", running: "1", offered: "2", fails: map[Action]error{}}
		role, hasNode := strings.CutSuffix(roles, "node")
		if hasNode {
			h.node = name
		}
		if role := strings.TrimSuffix(role, "+"); role != "" {
			h.member = &Member{ID: name + "-id", Name: name, Leader: role == "leader", Standby: role == "standby"}
			h.member.Voter = role == "leader" || role == "voter"
		}
		c.hosts = append(c.hosts, h)
	}
	c.round = Round{
		Survey:   c.survey,
		Remote:   c.remote,
		Confirm:  func(context.Context, string) error { return nil },
		Progress: func(string) Progress { return silent{} },
		Out:      &c.out,
		Timeout:  5 * time.Minute,
	}
	return c
}

type silent struct{}

func (silent) Set(string) {}
func (silent) Done()      {}

func (c *fakeCluster) host(name string) *fakeHost {
	return c.hosts[slices.IndexFunc(c.hosts, func(h *fakeHost) bool {
		return h.node == name || h.address == name || h.member != nil && h.member.Name == name
	})]
}

func (c *fakeCluster) survey(context.Context) (State, error) {
	var s State
	votes := 0
	for _, h := range c.hosts {
		if h.member != nil {
			m := *h.member
			m.Address = h.address
			m.Reachable = h.isUp()
			m.Version = version.String(h.running)
			s.Members = append(s.Members, m)
			if m.Voter && m.Reachable {
				votes++
			}
		}
		if h.node != "" {
			s.Nodes = append(s.Nodes, Node{Name: h.node, Address: h.address, Version: version.String(h.running), Ready: h.isUp()})
		}
	}
	if 2*votes <= s.voters() {
		return State{}, errors.New("no quorum")
	}
	return s, nil
}

func (c *fakeCluster) remote(_ context.Context, o Order) (Installation, error) {
	h := c.host(o.Host)
	if err := h.fails[o.Action]; err != nil {
		return Installation{}, err
	}
	if isMember := h.member != nil && o.Member == h.member.ID; !isMember && o.Cluster != "home" {
		return Installation{}, errors.New("another host")
	}
	if o.Action == Install {
		isDown := func(h *fakeHost) bool { return !h.isUp() && !slices.Contains(c.round.Skip, h.node) }
		if down := slices.IndexFunc(c.hosts, isDown); down >= 0 {
			c.t.Errorf("%s is upgraded while %s is down", o.Host, c.hosts[down].address)
		}
		c.installed = append(c.installed, o.Host)
		h.installed = o.Version
		h.running = o.Version
		h.upAt = time.Now().Add(restartTime)
	}
	return Installation{Cluster: "home", Manager: "apt", Installed: h.installed, Offered: h.offered, Program: h.installed}, nil
}

// run runs a new round, and checks the hosts that it upgrades and the text of its output or error.
func (c *fakeCluster) run(wantInstalled, wantText string, wantFailure bool) {
	c.t.Helper()
	c.installed = nil
	c.out.Reset()
	round := c.round
	err := round.Run(c.t.Context())
	text := fmt.Sprint(&c.out, err)
	if got := strings.Join(c.installed, " "); got != wantInstalled || !strings.Contains(text, wantText) || (err != nil) != wantFailure {
		c.t.Errorf("upgraded %q, want %q with the text %q and failure %v:\n%s", got, wantInstalled, wantText, wantFailure, text)
	}
}

const fiveHosts = "n2:node c1:leader+node c3:voter c2:voter+node n1:node"

func TestRound(t *testing.T) {
	never := time.Date(3000, 1, 1, 0, 0, 0, 0, time.UTC)
	tests := []struct {
		name, hosts     string
		prepare         func(c *fakeCluster)
		installed, text string
		fails           bool
	}{
		{name: "the order", hosts: fiveHosts, installed: "c2 c3 c1 n1 n2", text: "keeps its quorum"},
		{name: "one machine", hosts: "a:leader+node", installed: "a", text: "With 1 voter, the cluster has no quorum while a restarts"},
		{name: "a standby", hosts: "a:leader+node b:standby+node", installed: "b a", text: "no quorum while a restarts"},
		{name: "two voters", hosts: "a:leader b:voter", installed: "b a", text: "no quorum while b or a restarts"},
		{
			name: "by address", hosts: "a:leader n:node", prepare: func(c *fakeCluster) { c.round.ByAddress = true },
			installed: "10.0.0.1 10.0.0.2",
		},
		{
			name: "a node on a member's host", hosts: "a:leader+node", prepare: func(c *fakeCluster) { c.host("a").node = "n" },
			installed: "a", text: "n is healthy on 2",
		},
		{
			name: "installed but not restarted", hosts: "a:leader", prepare: func(c *fakeCluster) { c.host("a").installed = "2" },
			installed: "a",
		},
		{
			name: "a lost node is left out", hosts: fiveHosts, installed: "c2 c3 c1 n2", text: "Left out: n1.",
			prepare: func(c *fakeCluster) {
				c.host("n1").upAt = never
				c.round.Skip = []string{"n1"}
			},
		},
		{
			name: "a lost node", hosts: fiveHosts, prepare: func(c *fakeCluster) { c.host("n1").upAt = never },
			text: "not healthy: node n1 is not Ready", fails: true,
		},
		{
			name: "a lost member counts even if it is left out", hosts: fiveHosts, text: "member c3 does not answer", fails: true,
			prepare: func(c *fakeCluster) {
				c.host("c3").upAt = never
				c.round.Skip = []string{"c3"}
			},
		},
		{name: "a learner", hosts: "a:leader b:learner", text: "member b has no vote yet", fails: true},
		{
			name: "an unknown name to skip", hosts: fiveHosts, prepare: func(c *fakeCluster) { c.round.Skip = []string{"n3"} },
			text: `no member or node is named "n3"`, fails: true,
		},
		{
			name: "no member is left", hosts: "a:leader n:node", prepare: func(c *fakeCluster) { c.round.Skip = []string{"a"} },
			text: "only a member can say", fails: true,
		},
		{
			name: "a node cannot choose the version", hosts: fiveHosts, prepare: func(c *fakeCluster) { c.host("n1").offered = "666" },
			text: `inspect n1: its repositories offer the version "666"`, fails: true,
		},
		{
			name: "the last machine is unreachable", hosts: fiveHosts, text: "nothing was installed: inspect n2: no route", fails: true,
			prepare: func(c *fakeCluster) { c.host("n2").fails[Inspect] = errors.New("no route") },
		},
		{
			name: "the user declines", hosts: fiveHosts, text: "5. install 2 with apt", fails: true,
			prepare: func(c *fakeCluster) {
				c.round.Confirm = func(context.Context, string) error { return errors.New("no") }
			},
		},
		{
			name: "a member fails during the question", hosts: fiveHosts, text: "member c3 does not answer", fails: true,
			prepare: func(c *fakeCluster) {
				c.round.Confirm = func(context.Context, string) error {
					c.host("c3").upAt = never
					return nil
				}
			},
		},
		{
			name: "the new version crashes soon", hosts: fiveHosts, prepare: func(c *fakeCluster) { c.host("c3").crashes = true },
			installed: "c2 c3", text: "after 5m0s: member c3 does not answer\nThe upgrade stopped at c3, with 1 of 5 machines done",
			fails: true,
		},
		{
			name: "the API does not return", hosts: "a:leader n:node", prepare: func(c *fakeCluster) { c.host("a").crashes = true },
			installed: "a", text: "the API does not answer: no quorum", fails: true,
		},
		{
			name: "systemd has restarted a daemon", hosts: fiveHosts, installed: "c2", text: "stopped at c2", fails: true,
			prepare: func(c *fakeCluster) { c.host("c2").fails[Verify] = errors.New("it has failed") },
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c := newCluster(t, tt.hosts)
				if tt.prepare != nil {
					tt.prepare(c)
				}
				c.run(tt.installed, tt.text, tt.fails)
			})
		})
	}
}

func TestRoundCanBeRepeated(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, fiveHosts)
		c.host("c1").fails[Install] = errors.New("no space")
		c.run("c2 c3", "no space", true)
		clear(c.host("c1").fails)
		c.host("c3").fails[Verify] = errors.New("it keeps failing")
		c.run("", "nothing was installed: it keeps failing", true)
		clear(c.host("c3").fails)
		c.run("c1 n1 n2", "n2 is healthy on 2 (3 of 3)", false)
		c.round.Confirm = func(context.Context, string) error { return errors.New("there is nothing to ask") }
		c.run("", "These machines run 2", false)
	})
}
