// Package zone is the authoritative DNS server for the hosts that ingressd serves within one zone. It never asks another
// server.
package zone

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/routing"
)

// Limits of the server.
const (
	maxMessage     = 1232 // bytes of a query, and of an answer over UDP
	maxConnections = 64
	queryTimeout   = 10 * time.Second // for each query on a TCP connection, with its answer
	errorDelay     = 100 * time.Millisecond
)

// Server answers queries over UDP and TCP while the configuration has a zone.
type Server struct {
	address string
	log     *slog.Logger
	records atomic.Pointer[records]
	changed wake.Signal
}

// New returns a server for an address, HOST:PORT.
func New(address string, log *slog.Logger) *Server {
	return &Server{address: address, log: log, changed: wake.New()}
}

// Apply replaces the zone.
func (s *Server) Apply(c routing.Config) {
	s.records.Store(newRecords(c))
	s.changed.Send()
}

// Run listens whenever there is a zone, until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	for wake.Wait(ctx, s.changed, nil) {
		if s.records.Load() == nil {
			continue
		}
		if err := s.serve(ctx); err != nil {
			s.log.Error("start DNS server failed", "err", err)
			if wake.Sleep(ctx, 5*time.Second) {
				s.changed.Send()
			}
		}
	}
	return nil
}

// serve listens until ctx ends or the zone is removed.
func (s *Server) serve(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var lc net.ListenConfig
	udp, err := lc.ListenPacket(ctx, "udp", s.address)
	if err != nil {
		return err
	}
	defer udp.Close()
	tcp, err := lc.Listen(ctx, "tcp", s.address)
	if err != nil {
		return err
	}
	tcp = connlimit.Listener(tcp, maxConnections)
	defer tcp.Close()
	wg.Go(func() { s.serveUDP(ctx, udp.(*net.UDPConn)) })
	wg.Go(func() {
		for {
			conn, err := tcp.Accept()
			if err == nil {
				wg.Go(func() { s.serveTCP(ctx, conn) })
			} else if !retry(ctx, err) {
				return
			}
		}
	})
	for wake.Wait(ctx, s.changed, nil) && s.records.Load() != nil {
	}
	return nil
}

// retry pauses after the error of a socket, such as a lack of file descriptors, and reports whether to go on.
func retry(ctx context.Context, err error) bool {
	return !errors.Is(err, net.ErrClosed) && wake.Sleep(ctx, errorDelay)
}

// serveUDP answers one query at a time, so a flood can only fill the socket's buffer.
func (s *Server) serveUDP(ctx context.Context, conn *net.UDPConn) {
	query := make([]byte, maxMessage)
	for {
		n, from, err := conn.ReadFromUDPAddrPort(query)
		if err != nil {
			if !retry(ctx, err) {
				return
			}
		} else if answer := s.respond(query[:n], from.Addr().Unmap()); answer != nil {
			_, _ = conn.WriteToUDPAddrPort(answer, from) // the client asks again
		}
	}
}

func (s *Server) serveTCP(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	framed := dns.Conn{Conn: conn}
	query := make([]byte, maxMessage)
	for conn.SetDeadline(time.Now().Add(queryTimeout)) == nil {
		n, err := framed.Read(query)
		if err != nil {
			return
		}
		answer := s.respond(query[:n], netip.Addr{})
		if answer == nil {
			return
		}
		if _, err := framed.Write(answer); err != nil {
			return
		}
	}
}

// respond returns the answer to a query, or nil if it deserves none. udpFrom is the sender of a datagram, and the zero
// value for TCP.
func (s *Server) respond(query []byte, udpFrom netip.Addr) []byte {
	var req, m dns.Msg
	r := s.records.Load()
	if r == nil || req.Unpack(query) != nil || req.Response {
		return nil
	}
	m.SetReply(&req)
	size := dns.MinMsgSize
	opt := req.IsEdns0()
	if opt != nil {
		m.SetEdns0(maxMessage, opt.Do())
		size = min(max(size, int(opt.UDPSize())), maxMessage)
	}
	switch {
	case req.Opcode != dns.OpcodeQuery:
		m.Rcode = dns.RcodeNotImplemented
	case len(req.Question) != 1:
		m.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		m.Rcode = dns.RcodeBadVers
	default:
		r.answer(&m, req.Question[0])
	}
	m.Compress = true
	if udpFrom.IsValid() {
		if !private(udpFrom) { // the sender may be forged: send no more bytes than have arrived
			size = len(query)
		}
		if m.Len() > size {
			m.Truncated = true
			m.Answer = nil
			m.Ns = nil
		}
		if m.Len() > size {
			return nil
		}
	}
	answer, err := m.Pack()
	if err != nil {
		return nil // the zone's name is too long for the names in its SOA record
	}
	return answer
}

// private reports whether an address cannot be reached from the internet.
func private(a netip.Addr) bool {
	shared := netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10) // RFC 6598; VPNs use it
	return a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast() || shared.Contains(a)
}
