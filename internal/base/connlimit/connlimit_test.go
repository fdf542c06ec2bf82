package connlimit

import (
	"errors"
	"net"
	"slices"
	"testing"
	"time"
)

// TestQuietestConnectionOfLargestClientIsClosed checks that a full listener accepts, and at whose expense.
func TestQuietestConnectionOfLargestClientIsClosed(t *testing.T) {
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := Listener(raw, 4)
	defer l.Close()
	var accepted []net.Conn
	connect := func(from byte) {
		client, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}).Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close(); server.Close() })
		accepted = append(accepted, server)
	}
	closed := func(want ...int) {
		t.Helper()
		var got []int
		for i, c := range accepted {
			if errors.Is(c.SetDeadline(time.Time{}), net.ErrClosed) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("closed are %v, want %v", got, want)
		}
	}
	for _, from := range []byte{1, 2, 2, 2} {
		connect(from)
	}
	closed()
	if _, err := accepted[1].Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	connect(3)
	closed(2)
	connect(2)
	closed(2, 3)
	accepted[0].Close()
	connect(2)
	closed(0, 2, 3)
	Favor(accepted[1]) // the quietest of its client
	connect(2)
	closed(0, 2, 3, 5)
}

func TestFullPoolClosesAtTheFullestListener(t *testing.T) {
	var pool Pool
	listeners := map[string]net.Listener{}
	for _, name := range []string{"flooded", "quiet"} {
		raw, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		listeners[name] = pool.Listener(raw, 4, 5)
	}
	var closed []int
	for i, name := range []string{"quiet", "flooded", "flooded", "flooded", "flooded", "quiet", "flooded"} {
		client, err := net.Dial("tcp", listeners[name].Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		server, err := listeners[name].Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		AfterClose(server, func() { closed = append(closed, i) })
	}
	if want := []int{1, 2}; !slices.Equal(closed, want) {
		t.Errorf("closed are %v, want %v", closed, want)
	}
}

func TestOneConnectionAtEachListenerLocksNobodyOut(t *testing.T) {
	var pool Pool
	for i := range 5 {
		raw, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		client, err := net.Dial("tcp", raw.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		server, err := pool.Listener(raw, 4, 3).Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		if err := server.SetDeadline(time.Time{}); err != nil {
			t.Errorf("the connection at listener %d: %v", i, err)
		}
	}
}
