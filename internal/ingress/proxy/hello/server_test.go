package hello

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"slices"
	"testing"
)

func TestHandshakeIsLimited(t *testing.T) {
	sent := clientHello("a.test", slices.Repeat([]string{"a"}, maxHandshake/2)...)
	_, err := Server(&script{from: bytes.NewReader(sent)}, new(tls.Config)).Read(make([]byte, 1))
	if !errors.Is(err, errTooLarge) {
		t.Errorf("a ClientHello of %d bytes: got %v, want %v", len(sent), err, errTooLarge)
	}
}

func TestLimitEndsWithTheHandshake(t *testing.T) {
	example := httptest.NewTLSServer(nil)
	example.Close()
	example.TLS.SessionTicketsDisabled = true // the client does not read
	for _, isExplicit := range []bool{false, true} {
		socket, peer := net.Pipe()
		go func() {
			defer peer.Close()
			tls.Client(peer, &tls.Config{InsecureSkipVerify: true}).Write(make([]byte, 4*maxHandshake))
		}()
		c := Server(socket, example.TLS)
		if isExplicit {
			if err := c.HandshakeContext(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if n, err := io.Copy(io.Discard, c); n != 4*maxHandshake {
			t.Errorf("explicit handshake=%t: read %d bytes and %v, want %d bytes", isExplicit, n, err, 4*maxHandshake)
		}
		socket.Close()
	}
}

func TestLimitIsRenewedOnlyByTheFirstAnswer(t *testing.T) {
	c := &limited{Conn: &script{from: bytes.NewReader(make([]byte, 4*maxHandshake))}, left: maxHandshake}
	for answers, want := range []int64{maxHandshake, maxHandshake, 0} {
		if n, err := io.Copy(io.Discard, c); n != want || !errors.Is(err, errTooLarge) {
			t.Errorf("after %d answers: read %d bytes and %v, want %d bytes", answers, n, err, want)
		}
		c.Write([]byte("answer"))
	}
}
