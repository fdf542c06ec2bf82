package volumes

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestWithdraw(t *testing.T) {
	d := &driver{}
	s := withDriver(t, d)()
	cfg := claim("a", "pv")
	cfg.Volumes = append(cfg.Volumes, Volume{Name: "scratch", Empty: &Empty{}})
	paths, err := s.Apply(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(paths["scratch"], "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	held, err := s.Hold(t.Context(), "pv")
	if err != nil {
		t.Fatal(err)
	}
	if users, err := s.Users("pv"); err != nil || !slices.Equal(users, []string{"a"}) {
		t.Errorf("the users of a locked volume are %v, %v; want a", users, err)
	}
	held.Release()

	if err := s.Withdraw(t.Context(), "pv", "a"); err != nil {
		t.Fatal(err)
	}
	if users, err := s.Users("pv"); err != nil || len(users) > 0 {
		t.Errorf("the users of a withdrawn volume are %v, %v", users, err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the pod has lost another volume: %v", err)
	}
	if second, err := s.Apply(t.Context(), claim("a", "pv")); err != nil || second["v"] != paths["v"] {
		t.Errorf("the volume is back at %q, %v; want %q", second["v"], err, paths["v"])
	}
	if got, want := d.took(), "stage pv, publish to a pv, unpublish pv, unstage pv, stage pv, publish to a pv"; got != want {
		t.Errorf("calls %q, want %q", got, want)
	}
}

// A call that waits for a suspended volume keeps the volume's lock. The node's loops must not wait for that lock.
func TestLockedVolumeBlocksNoReader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx := t.Context()
		s := withDriver(t, &driver{})()
		must(s.Apply(ctx, claim("a", "suspended")))(t)
		defer must(s.Hold(ctx, "suspended"))(t).Release()
		began := time.Now()
		if got := must(s.Stats(ctx, "a"))(t); len(got) != 1 {
			t.Errorf("Stats returned %v, want the volume", got)
		}
		if must(s.Usage(ctx, "suspended"))(t) == nil {
			t.Error("Usage has not measured the volume")
		}
		if got := must(s.InUse())(t); len(got) != 1 {
			t.Errorf("InUse returned %v, want the volume", got)
		}
		if got := must(s.List())(t); !slices.Equal(got, []string{"a"}) {
			t.Errorf("List returned %v, want the pod a", got)
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the calls have waited for %v", waited)
		}
	})
}
