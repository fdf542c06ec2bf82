package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func put(t *testing.T, st *store.Local, resource, name string) {
	t.Helper()
	key := api.Key{Resource: resource, Namespace: "default", Name: name}
	r := &api.Record{Key: key, UID: name}
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: key, Record: r}}}); err != nil {
		t.Fatal(err)
	}
}

func newStore() *store.Local { return store.NewLocal(api.NewCodec(kinds.Table(), 0)) }

// run starts a controller and returns a function that stops it.
func run(t *testing.T, c Controller, st Source) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx, st, slog.New(slog.DiscardHandler)) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	}
}

func TestLooksAtWhatIsThereAndAtWhatChanges(t *testing.T) {
	st := newStore()
	put(t, st, "things", "old")
	put(t, st, "others", "unwatched")
	seen := make(chan Key, 10)
	stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
		Reconcile: func(_ context.Context, _ *store.Snapshot, k Key) (time.Duration, error) {
			seen <- k
			return 0, nil
		}}, st)
	defer stop()
	if k := <-seen; k != (Key{"default", "old"}) {
		t.Errorf("first %v", k)
	}
	put(t, st, "others", "unwatched2")
	put(t, st, "things", "new")
	if k := <-seen; k != (Key{"default", "new"}) {
		t.Errorf("then %v", k)
	}
}

func TestKeysOfAnother(t *testing.T) {
	st := newStore()
	seen := make(chan Key, 10)
	in := Input{Resource: "things", Keys: func(e store.Event, _ *store.Snapshot) []Key { return []Key{{"owners", e.Key().Name}} }}
	stop := run(t, Controller{Name: "t", Inputs: []Input{in},
		Reconcile: func(_ context.Context, _ *store.Snapshot, k Key) (time.Duration, error) {
			seen <- k
			return 0, nil
		}}, st)
	defer stop()
	put(t, st, "things", "x")
	if k := <-seen; k != (Key{"owners", "x"}) {
		t.Errorf("%v", k)
	}
}

func TestOneKeyIsNeverWorkedOnTwiceAtOnce(t *testing.T) {
	st := newStore()
	var mu sync.Mutex
	busy, most, total := map[Key]int{}, 0, 0
	all := make(chan struct{})
	stop := run(t, Controller{Name: "t", Workers: 8, Inputs: []Input{{Resource: "things"}},
		Reconcile: func(_ context.Context, s *store.Snapshot, k Key) (time.Duration, error) {
			mu.Lock()
			busy[k]++
			if busy[k] > 1 {
				t.Errorf("%v is worked on twice at once", k)
			}
			most = max(most, len(busy))
			mu.Unlock()
			_, _ = s.Get(api.Key{Resource: "things", Namespace: k.Namespace, Name: k.Name})
			mu.Lock()
			defer mu.Unlock()
			busy[k]--
			if busy[k] == 0 {
				delete(busy, k)
			}
			total++
			if total == 40 {
				close(all)
			}
			return 0, nil
		}}, st)
	defer stop()
	for i := range 200 { // 40 keys with five changes each: each must be reconciled at least once
		put(t, st, "things", fmt.Sprint(i%40))
	}
	select {
	case <-all:
	case <-time.After(time.Minute):
		t.Fatal("not every key was looked at")
	}
}

// Workers end when the queue is empty. Each later series of keys must get all workers, and no more.
func TestWorkersAfterAnIdleTime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const workers, keys = 3, 10
		st := newStore()
		var begun atomic.Int32
		finish := make(chan struct{})
		stop := run(t, Controller{Name: "t", Workers: workers, Inputs: []Input{{Resource: "things"}},
			Reconcile: func(ctx context.Context, _ *store.Snapshot, _ Key) (time.Duration, error) {
				begun.Add(1)
				select {
				case <-finish:
				case <-ctx.Done():
				}
				return 0, nil
			}}, st)
		defer stop()
		for series := range 3 {
			synctest.Wait()
			begun.Store(0)
			for i := range keys {
				put(t, st, "things", fmt.Sprint(series, "-", i))
			}
			synctest.Wait()
			if got := begun.Load(); got != workers {
				t.Fatalf("series %d: %d keys are reconciled at once, want %d", series, got, workers)
			}
			for range keys {
				finish <- struct{}{}
			}
		}
	})
}

func TestFailuresAreRetriedWithBackOff(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		st := newStore()
		put(t, st, "things", "x")
		var tries []time.Duration
		start := time.Now()
		stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
			Reconcile: func(context.Context, *store.Snapshot, Key) (time.Duration, error) {
				tries = append(tries, time.Since(start))
				if len(tries) == 5 {
					return 0, nil
				}
				return 0, errors.New("down")
			}}, st)
		time.Sleep(time.Hour)
		stop()
		ms := time.Millisecond
		want := []time.Duration{0, 5 * ms, 15 * ms, 35 * ms, 75 * ms}
		if fmt.Sprint(tries) != fmt.Sprint(want) {
			t.Errorf("tries at %v, want %v", tries, want)
		}
	})
}

func TestExpectedFailuresAreNotLogged(t *testing.T) {
	terminating := apierr.StatusOf(apierr.Forbidden("things", "x", errors.New("the namespace is being terminated")))
	terminating.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: corev1.NamespaceTerminatingCause}}}
	for _, tt := range []struct {
		err    error
		logged bool
	}{
		{errors.New("down"), true},
		{apierr.ErrConflict, false},
		{fmt.Errorf("create a slice: %w", apierr.FromStatus(terminating)), false},
	} {
		faketime.Test(t, func(t *testing.T) {
			st := newStore()
			put(t, st, "things", "x")
			c := Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
				Reconcile: func(context.Context, *store.Snapshot, Key) (time.Duration, error) { return 0, tt.err }}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			var log strings.Builder
			if err := c.Run(ctx, st, slog.New(slog.NewTextHandler(&log, nil))); err != nil || (log.Len() > 0) != tt.logged {
				t.Errorf("%v: Run returned %v and logged %q", tt.err, err, &log)
			}
		})
	}
}

func TestAskedForAnotherLook(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		st := newStore()
		put(t, st, "things", "x")
		var looks []time.Duration
		start := time.Now()
		stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
			Reconcile: func(context.Context, *store.Snapshot, Key) (time.Duration, error) {
				looks = append(looks, time.Since(start))
				if len(looks) < 3 {
					return 10 * time.Second, nil
				}
				return 0, nil
			}}, st)
		time.Sleep(time.Hour)
		stop()
		if fmt.Sprint(looks) != fmt.Sprint([]time.Duration{0, 10 * time.Second, 20 * time.Second}) {
			t.Errorf("looks at %v", looks)
		}
	})
}

// TestFailureKeepsDeadline checks that the back-off after a failure is not longer
// than the delay that the controller asked for.
func TestFailureKeepsDeadline(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		st := newStore()
		put(t, st, "things", "x")
		last := time.Now()
		stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
			Reconcile: func(context.Context, *store.Snapshot, Key) (time.Duration, error) {
				if since := time.Since(last); since > time.Second {
					t.Errorf("called again after %v", since)
				}
				last = time.Now()
				return time.Second, errors.New("down")
			}}, st)
		time.Sleep(time.Hour)
		stop()
		if time.Since(last) > time.Second {
			t.Error("not called again")
		}
	})
}

func TestPanicIsAFailure(t *testing.T) {
	st := newStore()
	put(t, st, "things", "x")
	retried := make(chan struct{})
	n := 0
	stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
		Reconcile: func(context.Context, *store.Snapshot, Key) (time.Duration, error) {
			n++
			if n == 1 {
				panic("bug")
			}
			close(retried)
			return 0, nil
		}}, st)
	defer stop()
	select {
	case <-retried:
	case <-time.After(time.Minute):
		t.Fatal("a controller that panicked once never tried again")
	}
}

// TestLongDelaysAreRecomputed checks that a controller, such as that of CronJobs, notices a corrected clock.
func TestLongDelaysAreRecomputed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		st := newStore()
		put(t, st, "things", "x")
		looks := 0
		stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things"}},
			Reconcile: func(context.Context, *store.Snapshot, Key) (time.Duration, error) {
				looks++
				return 24 * time.Hour, nil
			}}, st)
		time.Sleep(25 * time.Minute)
		stop()
		if looks != 3 {
			t.Errorf("%d calls in 25 minutes, want one every 10 minutes", looks)
		}
	})
}

func TestPanicOfEachReachesTheCaller(t *testing.T) {
	var calls atomic.Int32
	defer func() {
		if p := recover(); p != "bug" || calls.Load() != 3 {
			t.Errorf("recovered %v after %d calls, want bug after 3 calls", p, calls.Load())
		}
	}()
	Each(t.Context(), 3, func(i int) {
		calls.Add(1)
		if i == 1 {
			panic("bug")
		}
	})
}

func TestPanicOfKeysSkipsOnlyItsObject(t *testing.T) {
	st := newStore()
	put(t, st, "things", "bad")
	put(t, st, "things", "good")
	keys := func(e store.Event, _ *store.Snapshot) []Key {
		if e.New.Name == "bad" {
			panic("bug")
		}
		return []Key{KeyOf(e.New)}
	}
	reconciled := make(chan Key, 1)
	stop := run(t, Controller{Name: "t", Inputs: []Input{{Resource: "things", Keys: keys}},
		Reconcile: func(_ context.Context, _ *store.Snapshot, key Key) (time.Duration, error) {
			reconciled <- key
			return 0, nil
		}}, st)
	defer stop()
	if key := <-reconciled; key.Name != "good" {
		t.Errorf("reconciled %v, want good", key)
	}
}
