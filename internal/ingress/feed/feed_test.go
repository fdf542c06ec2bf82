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

// feedBed is the control plane, the disk and the proxy of a Feed. Its methods are called within a synctest bubble.
type feedBed struct {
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

func (b *feedBed) Stream(ctx context.Context, _ string) (io.ReadCloser, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dials++
	if b.down {
		return nil, errors.New("refused")
	}
	r, stream := io.Pipe()
	context.AfterFunc(ctx, func() { stream.CloseWithError(ctx.Err()) })
	b.stream = stream
	return r, nil
}

func (b *feedBed) Read(string) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.file == nil {
		return nil, fs.ErrNotExist
	}
	return b.file, nil
}

func (b *feedBed) Write(_ string, data []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes++
	if b.full {
		return syscall.ENOSPC
	}
	b.file = data
	return nil
}

func (b *feedBed) locked(f func()) {
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

// restart stops the Feed, if there is one, and starts another.
func (b *feedBed) restart() {
	b.stop()
	b.applied = nil
	b.Feed = New(Config{
		API: b, State: b, Log: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(),
		Apply: func(c routing.Config) { b.mu.Lock(); b.applied = append(b.applied, c); b.mu.Unlock() },
	})
	ctx, cancel := context.WithCancel(b.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = b.Run(ctx) })
	b.stop = func() { cancel(); wg.Wait() }
	synctest.Wait()
}

func withFeed(t *testing.T, test func(*testing.T, *feedBed)) {
	faketime.Test(t, func(t *testing.T) {
		b := &feedBed{t: t, stop: func() {}}
		b.restart()
		defer func() { b.stop() }()
		test(t, b)
	})
}

func (b *feedBed) line(text string) {
	var stream io.Writer
	b.locked(func() { stream = b.stream })
	if _, err := io.WriteString(stream, text+"\n"); err != nil {
		b.t.Errorf("send %q: %v", text, err)
	}
	synctest.Wait()
}

// send sends an update that adds hosts.
func (b *feedBed) send(revision uint64, full bool, hosts ...string) {
	u := routing.Update{Revision: revision, Full: full, Hosts: map[string]*routing.Host{}}
	for _, h := range hosts {
		u.Hosts[h] = &routing.Host{Namespaces: []string{"default"}}
	}
	data, err := json.Marshal(u)
	if err != nil {
		b.t.Fatal(err)
	}
	b.line(string(data))
}

// redial breaks the stream and waits for the next.
func (b *feedBed) redial() {
	b.locked(func() { b.stream.Close() })
	time.Sleep(3 * time.Second)
}

// wantApplied checks the hosts of all configurations that were applied since the start.
func (b *feedBed) wantApplied(want ...string) {
	b.t.Helper()
	var got []string
	b.locked(func() {
		for _, c := range b.applied {
			got = append(got, strings.Join(slices.Sorted(maps.Keys(c.Hosts)), " "))
		}
	})
	if !slices.Equal(got, want) || b.Ready() != (len(want) > 0) {
		b.t.Errorf("applied %q, want %q; ready: %v", got, want, b.Ready())
	}
}

func (b *feedBed) want(what string, counter *int, want int) {
	b.t.Helper()
	var got int
	b.locked(func() { got = *counter })
	if got != want {
		b.t.Errorf("%d %s, want %d", got, what, want)
	}
}

func TestOnlyChangesAreApplied(t *testing.T) {
	withFeed(t, func(t *testing.T, b *feedBed) {
		b.wantApplied()
		b.send(5, true)
		b.send(6, false, "a")
		b.line("")
		b.send(7, false)
		b.send(8, false, "b")
		b.redial()
		b.send(9, true, "a", "b")
		b.redial()
		b.send(10, true, "b", "c")
		b.wantApplied("", "a", "a b", "b c")
		if b.applied[2].Hosts["b"] != b.applied[3].Hosts["b"] {
			t.Error("a full update replaced an unchanged host")
		}
	})
}

func TestWait(t *testing.T) {
	withFeed(t, func(t *testing.T, b *feedBed) {
		done := make(chan bool, 1)
		go func() { done <- b.Wait(t.Context(), 7) }()
		b.send(6, true, "a")
		if len(done) > 0 {
			t.Fatal("Wait returned before the revision")
		}
		b.send(7, false)
		if len(done) == 0 || !<-done {
			t.Error("Wait ignores an update that changes only the revision")
		}
	})
}

func TestNeverGoesBack(t *testing.T) {
	withFeed(t, func(_ *testing.T, b *feedBed) {
		b.send(100, true, "a")
		b.redial()
		b.send(99, true, "old")
		time.Sleep(3 * time.Second)
		b.want("streams", &b.dials, 3)
		b.wantApplied("a")

		b.restart()
		b.send(99, true, "old")
		time.Sleep(3 * time.Second)
		b.send(1<<50, true, "restored")
		b.wantApplied("a", "restored")
	})
}

func TestBadStreamIsReplaced(t *testing.T) {
	withFeed(t, func(_ *testing.T, b *feedBed) {
		b.send(1, true, "a")
		b.redial()
		b.send(2, false, "b")
		time.Sleep(time.Second)
		b.want("streams after one without a full update", &b.dials, 3)
		b.line(`{"revision":3,"full":true,"hosts":{"c":`)
		time.Sleep(time.Second)
		b.want("streams after invalid JSON", &b.dials, 4)
		b.wantApplied("a")
	})
}

func TestBacksOff(t *testing.T) {
	withFeed(t, func(_ *testing.T, b *feedBed) {
		b.locked(func() { b.down, b.dials = true, 0; b.stream.Close() })
		time.Sleep(time.Minute)
		b.want("attempts", &b.dials, 5+18) // after 0.1, 0.3, 0.7, 1.5 and 3.1 s, and then every 3 s
	})
}

func TestStartsFromSavedCopy(t *testing.T) {
	withFeed(t, func(_ *testing.T, b *feedBed) {
		b.send(1, true, "a")
		b.restart() // before saveDelay
		time.Sleep(fallbackDelay / 2)
		b.wantApplied()
		time.Sleep(fallbackDelay)
		b.wantApplied("a")
		b.send(2, true, "b")
		b.wantApplied("a", "b")

		b.restart()
		b.send(3, true, "c")
		time.Sleep(2 * fallbackDelay)
		b.wantApplied("c")
	})
}

func TestSavesKeyPairs(t *testing.T) {
	withFeed(t, func(t *testing.T, b *feedBed) {
		b.line(`{"revision":7,"full":true,"hosts":{"a":{}},"keyPairs":{"x":{"certificate":"1","key":"2"},"y":{"key":"3"}}}`)
		want := b.applied
		b.restart()
		time.Sleep(2 * fallbackDelay)
		b.send(6, true, "older")
		if len(want[0].KeyPairs) != 2 || !reflect.DeepEqual(b.applied, want) {
			t.Errorf("applied %+v after a restart, want %+v", b.applied, want)
		}
	})
}

func TestWritesRarely(t *testing.T) {
	withFeed(t, func(_ *testing.T, b *feedBed) {
		b.send(1, true, "a")
		b.send(2, false, "b")
		time.Sleep(2 * saveDelay)
		b.want("writes", &b.writes, 1)
		b.send(3, false)
		b.restart()
		b.send(4, true, "a", "b")
		time.Sleep(2 * saveDelay)
		b.want("writes without a change", &b.writes, 1)
	})
}

func TestDiskFaultsDoNotStopServing(t *testing.T) {
	for _, content := range []string{"{damaged", `{"format":2,"revision":9,"hosts":{"x":{}}}`} {
		withFeed(t, func(_ *testing.T, b *feedBed) {
			b.locked(func() { b.file, b.full = []byte(content), true })
			b.restart()
			time.Sleep(2 * fallbackDelay)
			b.wantApplied()
			b.send(1, true, "a")
			time.Sleep(2 * saveDelay)
			b.send(2, false, "b")
			b.wantApplied("a", "a b")
			time.Sleep(time.Hour)
			b.locked(func() { b.full, b.writes = false, 0 })
			time.Sleep(time.Hour)
			b.want("writes once the disk has room", &b.writes, 1)
			b.restart()
			time.Sleep(2 * fallbackDelay)
			b.wantApplied("a b")
		})
	}
}
