package main

import (
	"io"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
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

// attachTo attaches to a container and returns the client's end of the connection.
func attachTo(t *testing.T, c *container) *shim.Conn {
	t.Helper()
	p, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	mine, theirs := pollable(p[0]), pollable(p[1])
	c.pid, c.done = 1, make(chan struct{})
	s := &server{containers: map[string]*container{"c": c}}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer theirs.Close()
		s.attach(theirs, shim.NewConn(theirs), &shim.Request{Container: "c"})
	}()
	t.Cleanup(func() { mine.Close(); <-done })
	conn := shim.NewConn(mine)
	if _, _, err := conn.Read(); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestEndOfInputReachesAnAttachedContainer(t *testing.T) {
	r, w := newPipe(t)
	conn := attachTo(t, &container{once: true, stdin: w})
	for _, data := range []string{"x\n", ""} {
		if err := conn.Write(shim.FrameStdin, []byte(data)); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); err != nil || string(got) != "x\n" {
		t.Errorf("the container read %q, %v", got, err)
	}
}

func TestSlowAttachNeverEndsWithSuccess(t *testing.T) {
	for range 20 { // the container's end and the overflow are ready together, and select picks at random
		c := &container{exit: &shim.Exit{}}
		conn := attachTo(t, c)
		for range 100 * attachQueue {
			c.out.send(shim.Stdout, make([]byte, chunk))
		}
		close(c.done)
		kind := shim.FrameStdout
		for err := error(nil); kind == shim.FrameStdout; {
			if kind, _, err = conn.Read(); err != nil {
				t.Fatal(err)
			}
		}
		if kind != shim.FrameError {
			t.Fatalf("output was dropped, and the last frame is of kind %v", kind)
		}
	}
}

func TestEndOfInputDetachesFromAContainerWhoseInputStaysOpen(t *testing.T) {
	_, w := newPipe(t)
	conn := attachTo(t, &container{stdin: w})
	if err := conn.Write(shim.FrameStdin, nil); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(2*time.Minute, func() { panic("the client is still attached") }).Stop()
	if kind, _, err := conn.Read(); err != nil || kind != shim.FrameExit {
		t.Errorf("the client got the frame %q, %v", kind, err)
	}
	if _, err := w.WriteString("x"); err != nil {
		t.Errorf("the container's input: %v", err)
	}
}
