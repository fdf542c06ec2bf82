package upkeep

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const own, peer = "10.0.0.1:7443", "10.0.0.2:7443"

// replica is a Replica whose view of the Raft group a test sets.
type replica struct {
	store.Reader
	level  level.Level
	voter  bool
	leader string
}

func (r *replica) Level() level.Level { return r.level }

func (r *replica) Members() []raftstore.Member {
	return []raftstore.Member{{ID: "c2-0", Address: peer, Voter: true}, {ID: "c1-1", Address: own, Voter: r.voter}}
}

func (r *replica) Leadership() (raftstore.Leadership, <-chan struct{}) {
	return raftstore.Leadership{ID: r.leader}, nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rebuilding returns the configuration of a member that has the damaged directory raft beside raft-c1-1.
// It votes again, and has not recorded that yet.
func rebuilding(t *testing.T) (MembershipConfig, *replica) {
	t.Helper()
	r := &replica{
		Reader: store.NewLocal(api.NewCodec(api.NewKinds(), 0)),
		level:  level.Base,
		voter:  true,
		leader: "c2-0",
	}
	cfg := MembershipConfig{
		DataDir: t.TempDir(),
		Member: member.Member{
			Level:      level.Base,
			ID:         "c1-1",
			Name:       "c1",
			Members:    []string{peer},
			Keys:       []string{"old"},
			Raft:       "raft-c1-1",
			Rebuilding: "bad checksum",
		},
		Address:     own,
		Replica:     r,
		MemberKeys:  func(context.Context) ([]string, error) { return []string{"new"}, nil },
		CheckOwnKey: func() error { return nil },
		Enter:       func(context.Context, string, *internalv1.EnterRequest) error { return io.EOF },
		Extend:      func(time.Duration, string) error { return nil },
		Warn:        func(context.Context, string, string) error { return nil },
		Log:         slog.New(slog.DiscardHandler),
	}
	for _, dir := range []string{"raft", "raft-c1-1"} {
		must(t, os.MkdirAll(filepath.Join(member.Dir(cfg.DataDir), dir), 0o700))
	}
	must(t, cfg.Member.Rewrite(cfg.DataDir))
	return cfg, r
}

// onDisk is what Maintain may change in the data directory.
type onDisk struct {
	Level         level.Level
	Rebuilding    bool
	Entered       bool
	Members, Keys []string
	RaftDirs      []string
}

func readDisk(t *testing.T, dataDir string) onDisk {
	t.Helper()
	text, err := os.ReadFile(member.File(dataDir))
	must(t, err)
	var m member.Member
	must(t, json.Unmarshal(text, &m))
	dirs, err := fs.Glob(os.DirFS(member.Dir(dataDir)), "raft*")
	must(t, err)
	return onDisk{m.Level, m.Rebuilding != "", m.Entered, m.Members, m.Keys, dirs}
}

// maintainFor runs Maintain for a span of fake time.
func maintainFor(t *testing.T, m *Membership, d time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	return m.Maintain(ctx)
}

// TestDamagedDataGoOnlyAfterTheRebuild checks that the damaged directory, which may have the last copy of a
// write, stays until the member votes again and the Event is stored.
func TestDamagedDataGoOnlyAfterTheRebuild(t *testing.T) {
	unchanged := onDisk{
		Level:      level.Base,
		Rebuilding: true,
		Members:    []string{peer},
		Keys:       []string{"old"},
		RaftDirs:   []string{"raft", "raft-c1-1"},
	}
	raised := unchanged
	raised.Level++
	rebuilt := onDisk{
		Level:    level.Base,
		Entered:  true,
		Members:  []string{own, peer},
		Keys:     []string{"new"},
		RaftDirs: []string{"raft-c1-1"},
	}
	oldKeys := rebuilt
	oldKeys.Keys = unchanged.Keys
	for _, tt := range []struct {
		name   string
		change func(*MembershipConfig, *replica)
		want   onDisk
		events int
	}{
		{"it votes again", func(*MembershipConfig, *replica) {}, rebuilt, 1},
		{"it is still a learner", func(_ *MembershipConfig, r *replica) { r.voter = false }, unchanged, 0},
		{"a learner records a raised level", func(_ *MembershipConfig, r *replica) {
			r.voter = false
			r.level++
		}, raised, 0},
		{"the Event cannot be stored", func(c *MembershipConfig, _ *replica) {
			c.Warn = func(context.Context, string, string) error { return io.EOF }
		}, unchanged, 0},
		{"the keys cannot be read", func(c *MembershipConfig, _ *replica) {
			c.MemberKeys = func(context.Context) ([]string, error) { return nil, io.EOF }
		}, oldKeys, 1},
		{"there is no leader", func(_ *MembershipConfig, r *replica) { r.leader = "" }, oldKeys, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cfg, r := rebuilding(t)
				events := 0
				cfg.Warn = func(context.Context, string, string) error {
					events++
					return nil
				}
				tt.change(&cfg, r)
				m := NewMembership(cfg)
				must(t, maintainFor(t, m, time.Minute))
				if diff := cmp.Diff(tt.want, readDisk(t, cfg.DataDir)); diff != "" {
					t.Errorf("the data directory (-want +got):\n%s", diff)
				}
				if events != tt.events {
					t.Errorf("%d Events, want %d", events, tt.events)
				}
				if err := m.CheckData(t.Context()); (err != nil) != tt.want.Rebuilding {
					t.Errorf("CheckData = %v, want an error: %v", err, tt.want.Rebuilding)
				}
				if got := m.DataLevel(); got != tt.want.Level {
					t.Errorf("DataLevel = %d, want %d", got, tt.want.Level)
				}
			})
		})
	}
}

func TestRemovedMemberStops(t *testing.T) {
	removal := apierr.New(apierr.ErrUnauthorized, "%w", pki.ErrRemoved)
	const never = time.Minute
	for _, tt := range []struct {
		name      string
		entered   bool
		leader    string
		ownKey    error
		answer    error
		stopAfter time.Duration
	}{
		{name: "its state rejects its key", entered: true, leader: "c2-0", ownKey: pki.ErrPinned},
		{name: "the state of a new member is behind", leader: "c2-0", ownKey: pki.ErrPinned, stopAfter: never},
		{name: "no leader, and a peer says removed", entered: true, answer: removal, stopAfter: leaderlessTimeout},
		{name: "no leader, and no peer responds", entered: true, answer: io.EOF, stopAfter: never},
		{name: "with a leader, no peer is asked", entered: true, leader: "c2-0", answer: removal, stopAfter: never},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cfg, r := rebuilding(t)
				r.voter = tt.entered
				r.leader = tt.leader
				cfg.Member.Entered = tt.entered
				cfg.CheckOwnKey = func() error { return tt.ownKey }
				cfg.Enter = func(context.Context, string, *internalv1.EnterRequest) error { return tt.answer }
				began := time.Now()
				err := maintainFor(t, NewMembership(cfg), never)
				if got := time.Since(began); got != tt.stopAfter || (err == nil) != (tt.stopAfter == never) {
					t.Errorf("Maintain = %v after %v, want it to end after %v", err, got, tt.stopAfter)
				}
			})
		})
	}
}

func TestEnter(t *testing.T) {
	removal := apierr.New(apierr.ErrUnauthorized, "%w", pki.ErrRemoved)
	for _, tt := range []struct {
		name    string
		voter   bool
		answers []error // all must be asked for
		want    error
	}{
		{name: "a voter does not ask", voter: true},
		{name: "admitted at the third request", answers: []error{io.EOF, io.EOF, nil}},
		{name: "removed", answers: []error{io.EOF, removal}, want: pki.ErrRemoved},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cfg, r := rebuilding(t)
				r.voter = tt.voter
				asked := 0
				cfg.Enter = func(_ context.Context, address string, r *internalv1.EnterRequest) error {
					if asked == len(tt.answers) || address != peer || r.GetMemberId() != "c1-1" {
						t.Fatalf("unexpected request %d to %s: %v", asked+1, address, r)
					}
					asked++
					return tt.answers[asked-1]
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				ready := false
				err := NewMembership(cfg).Enter(ctx, func() { ready = true })
				if !errors.Is(err, tt.want) || ready != (tt.want == nil) || asked != len(tt.answers) {
					t.Errorf("Enter = %v, ready %v, after %d requests; want %v after %d",
						err, ready, asked, tt.want, len(tt.answers))
				}
			})
		})
	}
}
