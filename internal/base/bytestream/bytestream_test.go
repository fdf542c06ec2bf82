package bytestream

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/iotest"
)

func TestPayloadsAreSplitAndJoined(t *testing.T) {
	sent := bytes.Repeat([]byte("abc"), MaxChunk)
	want := string(sent)
	payloads := [][]byte{nil}
	n, err := Writer(func(b []byte) error {
		payloads = append(payloads, b, nil)
		return nil
	}).Write(sent)
	if n != len(sent) || err != nil || len(payloads) != 7 {
		t.Fatalf("wrote %d bytes in %d payloads, %v; want %d bytes in 3", n, len(payloads)/2, err, len(sent))
	}
	clear(sent) // the payloads are copies
	r := NewReader(func() ([]byte, error) {
		if len(payloads) == 0 {
			return nil, io.EOF
		}
		next := payloads[0]
		payloads = payloads[1:]
		return next, nil
	})
	if err := iotest.TestReader(r, []byte(want)); err != nil {
		t.Errorf("%.200v", err)
	}
}

func TestClosedConn(t *testing.T) {
	canceled := 0
	next := func() ([]byte, error) { return []byte("data"), nil }
	c := NewConn("peer", next, func([]byte) error { return io.EOF }, func() { canceled++ })
	if _, err := c.Write([]byte("a")); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("write to a stream that has ended: got %v, want io.ErrClosedPipe", err)
	}
	if err := errors.Join(c.Close(), c.Close()); err != nil || canceled != 1 {
		t.Errorf("closing twice canceled %d times, %v; want once", canceled, err)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read after Close: got %v, want net.ErrClosed", err)
	}
}
