package shim

import (
	"bytes"
	"io"
	"os"
	"testing"
	"time"
)

func newPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	return r, w
}

// On a starved node, a time limit can pass before the next read. The write end stays open, as if a
// background process held it.
func TestOutputIsCompleteAfterItsTimeLimits(t *testing.T) {
	for name, o := range map[string]*Output{
		"quiet":  {quiet: -time.Second, linger: time.Hour},
		"linger": {quiet: -time.Second, linger: -time.Second},
		"none":   NewOutput(nil),
	} {
		r, w := newPipe(t)
		want := bytes.Repeat([]byte("dump"), 1000)
		if _, err := w.Write(want); err != nil {
			t.Fatal(err)
		}
		o.f = r
		o.End()
		if got, err := io.ReadAll(o); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes of %d, %v", name, len(got), len(want), err)
		}
	}
}

func TestOutputEndsThoughABackgroundProcessWrites(t *testing.T) {
	r, w := newPipe(t)
	o := &Output{f: r, quiet: time.Hour, linger: -time.Second}
	o.End()
	buf := make([]byte, 4096)
	for range 2 * minCapacity / len(buf) {
		if _, err := w.Write(buf); err != nil {
			t.Fatal(err)
		}
		if _, err := o.Read(buf); err == io.EOF && o.abandoned {
			return
		}
	}
	t.Error("the output did not end")
}
