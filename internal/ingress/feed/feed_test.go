package feed

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// world is the control plane, the disk and the proxy of a Feed. Its methods are called within a synctest bubble.
type world struct {
	*Feed
	t    *testing.T
	stop func()

	mu      sync.Mutex
	down    bool
	dials   int
	stream  *io.PipeWriter // the latest
	file    []byte
	full    bool // the disk
	writes  int
	applied []routing.Config
}

func (w *world) Stream(ctx context.Context, _ string) (io.ReadCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dials++
	if w.down {
		return nil, errors.New("refused")
	}
	r, stream := io.Pipe()
	context.AfterFunc(ctx, func() { stream.CloseWithError(ctx.Err()) })
	w.stream = stream
	return r, nil
}

func (w *world) Read(string) ([]byte, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file == nil {
		return nil, fs.ErrNotExist
	}
	return w.file, nil
}

func (w *world) Write(_ string, data []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes++
	if w.full {
		return syscall.ENOSPC
	}
	w.file = data
	return nil
}

func (w *world) locked(f func()) {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// restart stops the Feed, if there is one, and starts another.
func (w *world) restart() {
	w.stop()
	w.applied = nil
	w.Feed = New(Config{
		API: w, State: w, Log: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(),
		Apply: func(c routing.Config) { w.mu.Lock(); w.applied = append(w.applied, c); w.mu.Unlock() },
	})
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = w.Run(ctx) })
	w.stop = func() { cancel(); wg.Wait() }
	synctest.Wait()
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	faketime.Test(t, func(t *testing.T) {
		w := &world{t: t, stop: func() {}}
		w.restart()
		defer func() { w.stop() }()
		test(t, w)
	})
}

func (w *world) line(text string) {
	var stream io.Writer
	w.locked(func() { stream = w.stream })
	if _, err := io.WriteString(stream, text+"\n"); err != nil {
		w.t.Errorf("send %q: %v", text, err)
	}
	synctest.Wait()
}

// send sends an update that adds hosts.
func (w *world) send(revision uint64, full bool, hosts ...string) {
	u := routing.Update{Revision: revision, Full: full, Hosts: map[string]*routing.Host{}}
	for _, h := range hosts {
		u.Hosts[h] = &routing.Host{Namespaces: []string{"default"}}
	}
	data, err := json.Marshal(u)
	if err != nil {
		w.t.Fatal(err)
	}
	w.line(string(data))
}

// redial breaks the stream and waits for the next.
func (w *world) redial() {
	w.locked(func() { w.stream.Close() })
	time.Sleep(3 * time.Second)
}

// wantApplied checks the hosts of all configurations that were applied since the start.
func (w *world) wantApplied(want ...string) {
	w.t.Helper()
	var got []string
	w.locked(func() {
		for _, c := range w.applied {
			got = append(got, strings.Join(slices.Sorted(maps.Keys(c.Hosts)), " "))
		}
	})
	if !slices.Equal(got, want) || w.Ready() != (len(want) > 0) {
		w.t.Errorf("applied %q, want %q; ready: %v", got, want, w.Ready())
	}
}

func (w *world) want(what string, counter *int, want int) {
	w.t.Helper()
	var got int
	w.locked(func() { got = *counter })
	if got != want {
		w.t.Errorf("%d %s, want %d", got, what, want)
	}
}

func TestOnlyChangesAreApplied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.wantApplied()
		w.send(5, true)
		w.send(6, false, "a")
		w.line("")
		w.send(7, false)
		w.send(8, false, "b")
		w.redial()
		w.send(9, true, "a", "b")
		w.redial()
		w.send(10, true, "b", "c")
		w.wantApplied("", "a", "a b", "b c")
		if w.applied[2].Hosts["b"] != w.applied[3].Hosts["b"] {
			t.Error("a full update replaced an unchanged host")
		}
	})
}

func TestWait(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		done := make(chan bool, 1)
		go func() { done <- w.Wait(t.Context(), 7) }()
		w.send(6, true, "a")
		if len(done) > 0 {
			t.Fatal("Wait returned before the revision")
		}
		w.send(7, false)
		if len(done) == 0 || !<-done {
			t.Error("Wait ignores an update that changes only the revision")
		}
	})
}

func TestNeverGoesBack(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		w.send(100, true, "a")
		w.redial()
		w.send(99, true, "old")
		time.Sleep(3 * time.Second)
		w.want("streams", &w.dials, 3)
		w.wantApplied("a")

		w.restart()
		w.send(99, true, "old")
		time.Sleep(3 * time.Second)
		w.send(1<<50, true, "restored")
		w.wantApplied("a", "restored")
	})
}

func TestBadStreamIsReplaced(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		w.send(1, true, "a")
		w.redial()
		w.send(2, false, "b")
		time.Sleep(time.Second)
		w.want("streams after one without a full update", &w.dials, 3)
		w.line(`{"revision":3,"full":true,"hosts":{"c":`)
		time.Sleep(time.Second)
		w.want("streams after invalid JSON", &w.dials, 4)
		w.wantApplied("a")
	})
}

func TestBacksOff(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		w.locked(func() { w.down, w.dials = true, 0; w.stream.Close() })
		time.Sleep(time.Minute)
		w.want("attempts", &w.dials, 5+18) // after 0.1, 0.3, 0.7, 1.5 and 3.1 s, and then every 3 s
	})
}

func TestStartsFromSavedCopy(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		w.send(1, true, "a")
		w.restart() // before saveDelay
		time.Sleep(fallbackDelay / 2)
		w.wantApplied()
		time.Sleep(fallbackDelay)
		w.wantApplied("a")
		w.send(2, true, "b")
		w.wantApplied("a", "b")

		w.restart()
		w.send(3, true, "c")
		time.Sleep(2 * fallbackDelay)
		w.wantApplied("c")
	})
}

func TestSavesKeyPairs(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.line(`{"revision":7,"full":true,"hosts":{"a":{}},"keyPairs":{"x":{"certificate":"1","key":"2"},"y":{"key":"3"}}}`)
		want := w.applied
		w.restart()
		time.Sleep(2 * fallbackDelay)
		w.send(6, true, "older")
		if len(want[0].KeyPairs) != 2 || !reflect.DeepEqual(w.applied, want) {
			t.Errorf("applied %+v after a restart, want %+v", w.applied, want)
		}
	})
}

func TestWritesRarely(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		w.send(1, true, "a")
		w.send(2, false, "b")
		time.Sleep(2 * saveDelay)
		w.want("writes", &w.writes, 1)
		w.send(3, false)
		w.restart()
		w.send(4, true, "a", "b")
		time.Sleep(2 * saveDelay)
		w.want("writes without a change", &w.writes, 1)
	})
}

func TestDiskFaultsDoNotStopServing(t *testing.T) {
	for _, content := range []string{"{damaged", `{"format":2,"revision":9,"hosts":{"x":{}}}`} {
		inWorld(t, func(_ *testing.T, w *world) {
			w.locked(func() { w.file, w.full = []byte(content), true })
			w.restart()
			time.Sleep(2 * fallbackDelay)
			w.wantApplied()
			w.send(1, true, "a")
			time.Sleep(2 * saveDelay)
			w.send(2, false, "b")
			w.wantApplied("a", "a b")
			time.Sleep(time.Hour)
			w.locked(func() { w.full, w.writes = false, 0 })
			time.Sleep(time.Hour)
			w.want("writes once the disk has room", &w.writes, 1)
			w.restart()
			time.Sleep(2 * fallbackDelay)
			w.wantApplied("a b")
		})
	}
}
