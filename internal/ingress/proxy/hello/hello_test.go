package hello

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"testing"
	"testing/iotest"
	"time"
)

// script is a connection that reads from a reader, and collects what is written.
type script struct {
	net.Conn
	from    io.Reader
	written bytes.Buffer
}

func (s *script) Read(p []byte) (int, error)    { return s.from.Read(p) }
func (s *script) Write(p []byte) (int, error)   { return s.written.Write(p) }
func (*script) SetReadDeadline(time.Time) error { return nil }

func clientHello(name string, protocols ...string) []byte {
	s := &script{from: bytes.NewReader(nil)}
	_ = tls.Client(s, &tls.Config{ServerName: name, InsecureSkipVerify: true, NextProtos: protocols}).Handshake() // nobody answers
	return s.written.Bytes()
}

func TestPeek(t *testing.T) {
	long := string(bytes.Repeat([]byte("a"), 200))
	for _, c := range []struct {
		name, want string
		sent       []byte
		fails      bool
	}{
		{name: "name", sent: clientHello("A.test"), want: "a.test"},
		{name: "no name", sent: clientHello("")},
		{name: "two records", sent: clientHello("a.test", slices.Repeat([]string{long}, 100)...), want: "a.test"},
		{name: "too large", sent: clientHello("a.test", slices.Repeat([]string{long}, 200)...), fails: true},
		{name: "HTTP", sent: []byte("GET / HTTP/1.1\r\n\r\n"), fails: true},
	} {
		got, _, err := Peek(&script{from: iotest.OneByteReader(bytes.NewReader(c.sent))})
		if got != c.want || (err != nil) != c.fails {
			t.Errorf("%s: got %q and %v, want %q", c.name, got, err, c.want)
		}
	}
}

// FuzzPeek checks that Peek sends nothing and loses nothing.
func FuzzPeek(f *testing.F) {
	f.Add(append(clientHello("a.test"), make([]byte, 2*maxBytes)...))
	f.Add([]byte("\x16\x03\x01\x00\x01\x01"))
	f.Fuzz(func(t *testing.T, sent []byte) {
		s := &script{from: bytes.NewReader(sent)}
		_, replay, err := Peek(s)
		if s.written.Len() > 0 {
			t.Fatalf("the client got %q", s.written.Bytes())
		}
		if err != nil {
			return
		}
		if got, err := io.ReadAll(replay); err != nil || !bytes.Equal(got, sent) {
			t.Fatalf("%d of %d bytes are replayed: %v", len(got), len(sent), err)
		}
	})
}
