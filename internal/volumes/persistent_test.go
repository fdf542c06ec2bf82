package volumes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// driver is a Driver that records its calls; fail has the error of each method.
type driver struct {
	mu    sync.Mutex
	calls []string
	fail  map[string]error
	hang  string // the volume whose calls wait for the end of ctx
}

func (d *driver) call(ctx context.Context, method string, v Persistent) error {
	if v.Name == d.hang {
		<-ctx.Done()
		return ctx.Err()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls = append(d.calls, method+" "+v.Name)
	return d.fail[method]
}

func (d *driver) Stage(ctx context.Context, v Persistent, _ string, _ User) error {
	return d.call(ctx, "stage", v)
}
func (d *driver) Unstage(ctx context.Context, v Persistent, _ string) error {
	return d.call(ctx, "unstage", v)
}
func (d *driver) Publish(ctx context.Context, v Persistent, _, target string, u User) error {
	if err := d.call(ctx, "publish to "+u.PodID, v); err != nil {
		return err
	}
	return os.MkdirAll(target, 0o700)
}

func (d *driver) Unpublish(ctx context.Context, v Persistent, target string) error {
	if err := d.call(ctx, "unpublish", v); err != nil {
		return err
	}
	return os.RemoveAll(target)
}

func (d *driver) Expand(ctx context.Context, v Persistent, _, _ string) (int64, error) {
	return v.Size, d.call(ctx, "expand", v)
}

func (d *driver) Stats(ctx context.Context, v Persistent, _ string) (Stats, error) {
	return Stats{Capacity: 7}, d.call(ctx, "stats", v)
}

// took returns the calls since the last took.
func (d *driver) took() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer func() { d.calls = nil }()
	return strings.Join(d.calls, ", ")
}

// withDriver returns a function that opens the same store again, as a restarted noded does.
func withDriver(t *testing.T, d Driver) (reopen func() *Store) {
	dir := t.TempDir()
	return func() *Store {
		s, err := Open(Options{
			Dir: filepath.Join(dir, "volumes"), Mounts: filepath.Join(dir, "kubelet"), RunDir: filepath.Join(dir, "run"),
			Driver: func(name string) (Driver, error) {
				if name != "test" {
					return nil, fmt.Errorf("no driver %q", name)
				}
				return d, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

func claim(pod, name string) Config {
	return Config{User: User{PodID: pod}, Volumes: []Volume{{Name: "v", Persistent: &Persistent{Name: name, Driver: "test", Size: 5}}}}
}

// TestPersistentVolumes follows a volume from its first user to its last one, across restarts of
// noded.
func TestPersistentVolumes(t *testing.T) {
	d := &driver{fail: map[string]error{}}
	reopen := withDriver(t, d)
	use := func(pod string) error {
		paths, err := reopen().Apply(t.Context(), claim(pod, "pv"))
		if fi, missing := os.Stat(paths["v"]); err == nil && (missing != nil || !fi.IsDir()) {
			t.Errorf("%s has no volume at %q", pod, paths["v"])
		}
		return err
	}
	remove := func(pod string) error { return reopen().Remove(t.Context(), pod) }
	broken := errors.New("broken")
	for _, st := range []struct {
		name  string
		fails string
		do    func() error
		calls string
		left  []string
	}{
		{"stage fails", "stage", func() error { return use("a") }, "stage pv", []string{"a"}},
		{"publish fails", "publish to a", func() error { return use("a") }, "stage pv, publish to a pv", []string{"a"}},
		{"publish again", "", func() error { return use("a") }, "publish to a pv", []string{"a"}},
		{"nothing is left to do", "", func() error { return use("a") }, "", []string{"a"}},
		{"a second pod", "", func() error { return use("b") }, "publish to b pv", []string{"a", "b"}},
		{"the first pod ends", "", func() error { return remove("a") }, "unpublish pv", []string{"b"}},
		{"unpublish fails", "unpublish", func() error { return remove("b") }, "unpublish pv", []string{"b"}},
		{"unstage fails", "unstage", func() error { return remove("b") }, "unpublish pv, unstage pv", []string{"b"}},
		{"the last pod ends", "", func() error { return remove("b") }, "unpublish pv, unstage pv", nil},
		{"it was removed before", "", func() error { return remove("b") }, "", nil},
	} {
		d.fail = map[string]error{st.fails: broken}
		if err := st.do(); errors.Is(err, broken) != (st.fails != "") || err != nil && st.fails == "" {
			t.Fatalf("%s: %v, want a failure at %q", st.name, err, st.fails)
		}
		if got := d.took(); got != st.calls {
			t.Errorf("%s: calls %q, want %q", st.name, got, st.calls)
		}
		if left, err := reopen().List(); err != nil || !reflect.DeepEqual(left, st.left) {
			t.Errorf("%s: pods %v, %v; want %v", st.name, left, err, st.left)
		}
	}
}

// A driver gets no calls for a volume that it has refused to stage, unless an earlier call may have had an effect.
func TestRefusedVolumeIsNotUnstaged(t *testing.T) {
	for want, failures := range map[string][]error{
		"":                         {ErrNotStaged, ErrNotStaged},
		"unpublish pv, unstage pv": {ErrNotStaged, context.DeadlineExceeded, ErrNotStaged},
	} {
		d := &driver{}
		reopen := withDriver(t, d)
		for _, failure := range failures {
			d.fail = map[string]error{"stage": failure}
			if _, err := reopen().Apply(t.Context(), claim("a", "pv")); !errors.Is(err, failure) {
				t.Fatalf("got %v, want %v", err, failure)
			}
		}
		d.took()
		noError(t, reopen().Remove(t.Context(), "a"))
		if got, left := d.took(), must(reopen().InUse())(t); got != want || len(left) > 0 {
			t.Errorf("after %v: the calls %q leave the volumes %v, want %q", failures, got, left, want)
		}
	}
}

func TestRefusedVolumeThatLeavesFilesIsUnstaged(t *testing.T) {
	d := &driver{fail: map[string]error{"stage": ErrNotStaged}}
	s := withDriver(t, d)()
	if _, err := s.Apply(t.Context(), claim("a", "pv")); !errors.Is(err, ErrNotStaged) {
		t.Fatal(err)
	}
	noError(t, os.WriteFile(filepath.Join(must(s.records.read("pv"))(t).Dir, "data"), nil, 0o600))
	if err := s.Remove(t.Context(), "a"); err == nil || d.took() != "stage pv, unstage pv" {
		t.Errorf("the driver was not asked to unstage, or the data are gone: %v", err)
	}
}

// A pod ends although its driver fails to unstage. The volume stays in use until a later call succeeds.
func TestFailedUnstageOutlivesThePod(t *testing.T) {
	d := &driver{fail: map[string]error{"unstage": ErrStillStaged}}
	reopen := withDriver(t, d)
	s := reopen()
	must(s.Apply(t.Context(), claim("a", "pv")))(t)
	noError(t, s.Remove(t.Context(), "a"))
	left := must(reopen().List())(t)
	if len(left) != 1 || left[0] == "a" || len(s.Leftovers()) != 1 || len(must(s.InUse())(t)) != 1 {
		t.Fatalf("the users %q are left, want a leftover that is announced and keeps the volume in use", left)
	}
	if err := s.Remove(t.Context(), left[0]); !errors.Is(err, ErrStillStaged) {
		t.Errorf("the removal of the leftover returns %v, want the driver's error", err)
	}
	successor := claim("b", "pv")
	successor.Volumes[0].Persistent.Handle = "another"
	if _, err := s.Apply(t.Context(), successor); err == nil {
		t.Error("another volume with the same name has replaced the record of the staged volume")
	}
	d.fail = nil
	d.took()
	noError(t, s.Remove(t.Context(), left[0]))
	if got, left := d.took(), must(s.InUse())(t); got != "unstage pv" || len(left) > 0 {
		t.Errorf("the calls %q leave the volumes %v", got, left)
	}
}

func TestExpandAndStats(t *testing.T) {
	d := &driver{}
	s := withDriver(t, d)()
	v := *claim("a", "pv").Volumes[0].Persistent
	if size, err := s.Expand(t.Context(), v); size != 0 || err != nil {
		t.Errorf("without a pod: %d, %v", size, err)
	}
	if _, err := s.Apply(t.Context(), claim("a", "pv")); err != nil {
		t.Fatal(err)
	}
	if size, err := s.Expand(t.Context(), v); size != 5 || err != nil {
		t.Errorf("expanded to %d, %v", size, err)
	}
	if got, err := s.Stats(t.Context(), "a"); err != nil || got["pv"].Capacity != 7 {
		t.Errorf("stats %v, %v", got, err)
	}
	if got, err := s.Stats(t.Context(), "b"); err != nil || len(got) != 0 {
		t.Errorf("stats of a pod without volumes: %v, %v", got, err)
	}
}

// TestVolumeThatHangs checks that only its own pod waits for a volume whose driver does not answer.
func TestVolumeThatHangs(t *testing.T) {
	d := &driver{hang: "slow"}
	s := withDriver(t, d)()
	ctx, cancel := context.WithCancel(t.Context())
	hung := make(chan error)
	go func() { _, err := s.Apply(ctx, claim("a", "slow")); hung <- err }()
	for len(must(s.InUse())(t)) == 0 {
		time.Sleep(time.Millisecond)
	}
	if _, err := s.Apply(t.Context(), claim("b", "pv")); err != nil {
		t.Error(err)
	}
	if err := s.Remove(t.Context(), "b"); err != nil {
		t.Error(err)
	}
	short, end := context.WithTimeout(t.Context(), time.Millisecond)
	defer end()
	if _, err := s.Apply(short, claim("c", "slow")); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the other pod of the same volume: %v", err)
	}
	cancel()
	if err := <-hung; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if len(s.locks.byName) != 0 {
		t.Errorf("%d locks are left", len(s.locks.byName))
	}
}

// TestTimeoutNamesItsVolume checks the error for a pod whose first volume uses up the time for all of them.
func TestTimeoutNamesItsVolume(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cfg := claim("a", "slow")
		cfg.Volumes = append(cfg.Volumes, Volume{Name: "next", Empty: &Empty{}})
		if _, err := withDriver(t, &driver{hang: "slow"})().Apply(ctx, cfg); err == nil || !strings.Contains(err.Error(), `volume "v": `) {
			t.Errorf("got %v", err)
		}
	})
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// repairing is a driver whose volumes are damaged until they are staged again.
type repairing struct {
	driver
	damaged bool
}

func (r *repairing) NeedsRepair(string) bool { return r.damaged }

func (r *repairing) Stage(ctx context.Context, v Persistent, dir string, u User) error {
	r.damaged = false
	return r.driver.Stage(ctx, v, dir, u)
}

func TestSuccessorWaitsForRepair(t *testing.T) {
	d := &repairing{}
	s := withDriver(t, d)()
	if _, err := s.Apply(t.Context(), claim("first", "pv")); err != nil {
		t.Fatal(err)
	}
	d.damaged = true
	if _, err := s.Apply(t.Context(), claim("successor", "pv")); !errors.Is(err, ErrNeedsRepair) {
		t.Errorf("a pod joins a damaged volume: error %v, want ErrNeedsRepair", err)
	}
	if err := s.Remove(t.Context(), "first"); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Apply(t.Context(), claim("successor", "pv")); err != nil || d.damaged {
		t.Errorf("after the first pod's end: error %v, damaged: %v; want a repaired volume", err, d.damaged)
	}
}

func TestUsageOfMountedVolumesOnly(t *testing.T) {
	s := withDriver(t, &driver{})()
	measured := func() bool { return must(s.Usage(t.Context(), "data"))(t) != nil }
	before := measured()
	must(s.Apply(t.Context(), claim("pod-1", "data")))(t)
	during := measured()
	noError(t, s.Remove(t.Context(), "pod-1"))
	if after := measured(); before || !during || after {
		t.Errorf("measured before, during and after its use: %t, %t, %t", before, during, after)
	}
}

// The scheduler cannot enforce ReadWriteOncePod for a pod that names its node, or whose predecessor was deleted by force.
func TestNodeEnforcesReadWriteOncePod(t *testing.T) {
	reopen := withDriver(t, &driver{})
	use := func(pod string) error {
		cfg := claim(pod, "pv")
		cfg.Volumes[0].Persistent.Access = onePod
		_, err := reopen().Apply(t.Context(), cfg)
		return err
	}
	if err := use("first"); err != nil {
		t.Fatal(err)
	}
	if err := use("second"); err == nil {
		t.Error("the second pod gets the volume while the first pod has it")
	}
	if err := reopen().Remove(t.Context(), "first"); err != nil {
		t.Fatal(err)
	}
	if err := use("second"); err != nil {
		t.Errorf("after the end of the first pod: %v", err)
	}
}
