package upkeep

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/revoked"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// withStandby returns a state in which c1, the member without a vote in replica, is a standby.
func withStandby(t *testing.T) store.Reader {
	t.Helper()
	state := store.NewLocal(api.NewCodec(kinds.Table(), 0))
	identity := map[string]any{"name": "c1", "member": "c1-1", "key": "key of c1", "standby": true}
	put, err := record.Put(api.Key{Resource: seal.Identities, Name: "member:c1"}, identity, store.Cond{})
	must(t, err)
	_, err = state.Commit(t.Context(), store.Command{Changes: []store.Change{put}})
	must(t, err)
	return state
}

// background runs f until stop is called or the test ends.
func background(t *testing.T, f func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- f(ctx) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	t.Cleanup(func() { _ = stop() })
	return stop
}

func TestVoterAsksItsStandby(t *testing.T) {
	const moved = "10.0.0.7:7443"
	removal := apierr.New(apierr.ErrUnauthorized, "%w", pki.ErrRemoved)
	for _, tt := range []struct {
		name string
		// answer is given at an address from a time on. Otherwise nothing answers.
		answer  error
		at      string
		from    time.Duration
		ready   time.Duration // -1 for never
		deposed bool
	}{
		{name: "the standby follows", at: own},
		{name: "the standby is off", ready: askTimeout},
		{name: "another refusal", at: own, answer: apierr.Unauthorized("no"), ready: askTimeout},
		{name: "a takeover before the start", at: own, answer: removal, ready: -1, deposed: true},
		{name: "a takeover, and a new address", at: moved, answer: removal, ready: -1, deposed: true},
		{name: "a takeover behind a cut cable", at: own, answer: removal, from: time.Hour, ready: askTimeout, deposed: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				began := time.Now()
				v := &Voter{
					DataDir: t.TempDir(),
					Member:  member.Member{ID: "c2-0", Name: "c2"},
					Replica: &replica{Reader: withStandby(t)},
					Ask: func(ctx context.Context, address, key string) error {
						if address == tt.at && key == "key of c1" && time.Since(began) >= tt.from {
							return tt.answer
						}
						<-ctx.Done()
						return ctx.Err()
					},
					Find:    func(context.Context, string, string) []string { return []string{moved} },
					Revoked: revoked.File(filepath.Join(t.TempDir(), "keys")),
					Log:     slog.New(slog.DiscardHandler),
				}
				must(t, os.Mkdir(member.Dir(v.DataDir), 0o700))
				ready := time.Duration(-1)
				stop := background(t, func(ctx context.Context) error {
					return v.Run(ctx, sync.OnceFunc(func() { ready = time.Since(began) }))
				})
				time.Sleep(tt.from + askInterval + 2*askTimeout)
				err := stop()
				later := v.Member.CheckDeposed(v.DataDir)
				if errors.Is(err, member.ErrDeposed) != tt.deposed || errors.Is(later, member.ErrDeposed) != tt.deposed {
					t.Errorf("ended with %v, and the next start with %v; want deposed=%v", err, later, tt.deposed)
				}
				if ready != tt.ready {
					t.Errorf("ready after %v, want %v", ready, tt.ready)
				}
			})
		})
	}
}

// link is a state whose leader can be cut off.
type link struct {
	store.Reader
	cut atomic.Bool
}

func (l *link) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if l.cut.Load() {
		return nil, io.EOF
	}
	return l.Reader.Snapshot(ctx, at)
}

func TestRecordContact(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		state := &link{Reader: withStandby(t)}
		s := &Standby{
			DataDir: t.TempDir(), State: state, Log: slog.New(slog.DiscardHandler),
			Await: func(ctx context.Context) bool { return ctx.Err() == nil },
		}
		must(t, os.Mkdir(member.Dir(s.DataDir), 0o700))
		began := time.Now()
		check := func(when string, want time.Duration) {
			t.Helper()
			synctest.Wait()
			if at, err := member.LastContact(s.DataDir); err != nil || at.Sub(began) != want {
				t.Errorf("%s: the last contact is at %v, %v; want %v", when, at.Sub(began), err, want)
			}
		}
		stop := background(t, s.RecordContact)
		time.Sleep(90 * time.Second)
		check("during the contact", time.Minute)
		state.cut.Store(true)
		time.Sleep(time.Hour)
		check("after its end", 90*time.Second)
		must(t, stop())
		stop = background(t, s.RecordContact)
		time.Sleep(time.Hour)
		must(t, stop())
		check("after a restart", 90*time.Second)
	})
}

// TestStandbyStartsWithoutItsVoter lets a standby enter, restarts it without a leader, and promotes it.
func TestStandbyStartsWithoutItsVoter(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cfg, r := rebuilding(t)
		r.Reader = withStandby(t)
		r.voter = false
		m := NewMembership(cfg)
		awaited := background(t, func(ctx context.Context) error {
			if !m.AwaitStandby(ctx) {
				return errors.New("AwaitStandby has missed the change")
			}
			return nil
		})
		synctest.Wait()
		must(t, m.savePeers(t.Context()))
		synctest.Wait()
		must(t, awaited())
		cfg.Member = *m.onDisk.Load()
		if got := cfg.Member; !got.Standby || !got.Entered || got.Rebuilding != "" || len(got.Peers) != 1 || got.Peers[0] != peer {
			t.Errorf("member.json has %+v", got)
		}

		r.leader = ""
		cfg.Enter = func(context.Context, string, *internalv1.EnterRequest) error { return io.EOF }
		m = NewMembership(cfg)
		ready := false
		stop := background(t, func(ctx context.Context) error { return m.Enter(ctx, func() { ready = true }) })
		time.Sleep(time.Minute)
		must(t, errors.Join(stop(), m.savePeers(t.Context())))
		if !ready || !m.IsStandby() {
			t.Errorf("without a leader: ready=%v, standby=%v", ready, m.IsStandby())
		}

		r.voter = true
		must(t, m.savePeers(t.Context()))
		if got := m.onDisk.Load(); got.Standby || got.Peers != nil {
			t.Errorf("after the promotion, member.json has %+v", got)
		}
	})
}
