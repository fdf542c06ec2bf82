package dns

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// pipeListener accepts the connections in a channel.
type pipeListener struct {
	net.Listener
	conns   chan net.Conn
	closing sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn, open := <-l.conns; open {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error {
	l.closing.Do(func() { close(l.conns) })
	return nil
}

func TestClientThatDoesNotReadCannotBlockTheShutdown(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()
		l := &pipeListener{conns: make(chan net.Conn, 1)}
		l.conns <- server
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		handler := func(bool) dns.HandlerFunc {
			return func(w dns.ResponseWriter, req *dns.Msg) {
				cancel()
				if w.WriteMsg(new(dns.Msg).SetReply(req)) == nil {
					t.Error("the answer was written, although nobody reads")
				}
			}
		}
		done := make(chan error, 1)
		go func() { done <- runOne(ctx, transports(nil, l, handler)[1]) }()
		if err := (&dns.Conn{Conn: client}).WriteMsg(new(dns.Msg).SetQuestion("a.test.", dns.TypeA)); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-done:
			if err != nil {
				t.Errorf("shutdown: %v", err)
			}
		case <-time.After(time.Minute):
			t.Error("the server still waits for its client")
		}
	})
}
