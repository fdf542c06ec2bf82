// Package dnstest lets end-to-end tests read an authoritative DNS server, and put a resolver in front of it.
package dnstest

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

const (
	timeout   = time.Minute
	maxCNAMEs = 8
)

// Server connects to an authoritative server by TCP.
type Server func() (net.Conn, error)

// ServeResolver answers on l until the test ends. Unlike the server itself, it follows a CNAME into the server's other zones.
func (s Server) ServeResolver(t testing.TB, l net.Listener) {
	started := make(chan struct{})
	ended := make(chan error, 1)
	resolver := &dns.Server{Listener: l, NotifyStartedFunc: func() { close(started) }}
	resolver.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		answer, err := s.resolve(query.Question[0])
		if err != nil {
			t.Logf("resolve %s: %v", query.Question[0].Name, err)
			answer = &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeServerFailure}}
		}
		_ = w.WriteMsg(answer.SetRcode(query, answer.Rcode)) // the client reports a missing answer
	})
	go func() { ended <- resolver.ActivateAndServe() }()
	select {
	case <-started:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(resolver.Shutdown(), <-ended); err != nil {
			t.Error(err)
		}
	})
}

func (s Server) resolve(q dns.Question) (*dns.Msg, error) {
	conn, err := s()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	client := dns.Client{Timeout: timeout}
	for range maxCNAMEs {
		answer, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(q.Name, q.Qtype), &dns.Conn{Conn: conn})
		if err != nil || len(answer.Answer) == 0 {
			return answer, err
		}
		cname, ok := answer.Answer[0].(*dns.CNAME)
		if !ok {
			return answer, nil
		}
		q.Name = cname.Target
	}
	return nil, errors.New("too many CNAMEs")
}

// TXTValues transfers a zone, and returns "NAME VALUE" for each of its TXT values.
func (s Server) TXTValues(zone string) (values []string, err error) {
	conn, err := s()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	transfer := dns.Transfer{Conn: &dns.Conn{Conn: conn}, ReadTimeout: timeout}
	parts, err := transfer.In(new(dns.Msg).SetAxfr(dns.Fqdn(zone)), "")
	if err != nil {
		return nil, err
	}
	for part := range parts {
		err = errors.Join(err, part.Error)
		for _, rr := range part.RR {
			if txt, ok := rr.(*dns.TXT); ok {
				values = append(values, txt.Hdr.Name+" "+strings.Join(txt.Txt, ""))
			}
		}
	}
	return values, err
}
