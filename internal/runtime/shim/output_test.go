package shim

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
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

// A shim's first garbage collection adds half a megabyte to it for good, so a program's output must make no garbage.
func TestLoggingAllocatesNothing(t *testing.T) {
	r, w := newPipe(t)
	log, err := OpenLog(filepath.Join(t.TempDir(), "log"), 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	out, lines, buf := NewOutput(r), NewLines(Stdout), make([]byte, 4096)
	text := []byte(" and the long end of a line that began in the last write\na whole line\nthe start")
	once := func() {
		_, werr := w.Write(text)
		n, rerr := out.Read(buf)
		if _, err := log.Write(lines.Append(buf[:n], time.Now())); werr != nil || rerr != nil || err != nil {
			t.Fatal(werr, rerr, err)
		}
	}
	once()
	if n := testing.AllocsPerRun(100, once); n > 0 {
		t.Errorf("%v allocations for each write of the program", n)
	}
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
