package proxy

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestSilentNameServerFailsOnlyItsNamespace(t *testing.T) {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	server := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
		answer := new(dns.Msg).SetReply(question)
		answer.RecursionAvailable = true
		if q := question.Question[0]; q.Qtype == dns.TypeA {
			answer.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}, A: net.IPv4(127, 0, 0, 1)}}
		}
		_ = w.WriteMsg(answer) // the lookup fails then
	})}
	go func() { _ = server.ActivateAndServe() }() // ends with the socket
	s := newResolvers()
	s.connect = func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", socket.LocalAddr().String())
	}
	lookUp := func(namespace string) error {
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), namespaceKey{}, namespace), 5*time.Minute)
		defer cancel()
		_, err := s.provide(dial)(ctx, "auth.example.:80", true)
		return err
	}
	const resolved = "loopback and link-local" // the address in the answer is refused before any connection
	expect := func(namespace, want string) {
		t.Helper()
		if err := lookUp(namespace); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("namespace %s: got %v, want %q", namespace, err, want)
		}
	}

	var unanswered []net.Conn
	for range maxQuestions / 2 {
		conn, err := s.open(t.Context(), "tenant", "udp", "")
		if err != nil {
			t.Fatal(err)
		}
		unanswered = append(unanswered, conn)
	}
	expect("tenant", errTooManyQuestions.Error())
	expect("victim", resolved)
	for _, conn := range unanswered {
		conn.Close()
	}
	var burst sync.WaitGroup
	for range maxQuestions / 4 { // few enough to fit even if the resolver merges none
		burst.Go(func() { expect("tenant", resolved) })
	}
	burst.Wait()
	if len(s.byNamespace) > 0 {
		t.Errorf("%d resolvers remain", len(s.byNamespace))
	}
}
