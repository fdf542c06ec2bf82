// Package server serves HTTP/1 and HTTP/2 to untrusted clients. It bounds what they can occupy, refuses requests whose
// length is ambiguous, and stops without losing a request.
package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/ingress/proxy/hello"
)

const (
	maxConnections    = 4096 // of each listener
	maxAllConnections = 8192
	maxHeaderBytes    = 32 << 10
	headerTimeout     = 10 * time.Second // for a connection's first request, this includes the TLS handshake
	idleTimeout       = 2 * time.Minute
	stallTimeout      = 5 * time.Minute // for each read of an HTTP/1 body, and for each write

	// The steps of a shutdown end at these times after its start, or earlier if no client is left.
	stopAccepting = 3 * time.Second
	closeIdle     = 5 * time.Second
	closeAll      = 25 * time.Second
)

// Port is a listener and its handler. Requests have no TLS field, even if the port uses TLS.
type Port struct {
	Listener net.Listener
	Handler  http.Handler
	// GetCertificate is nil for plain HTTP.
	GetCertificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
}

// Server serves ports. Its zero value is ready, and serves once.
type Server struct {
	// MaxHeap is the size of the process's heap, in bytes, above which the server closes connections. 0 means no limit.
	MaxHeap int64
	// FreeMemory ends the work that belongs to no connection. The server calls it before it closes connections. It may be nil.
	FreeMemory func()
	// Unblock ends the handlers that outlast their connections. The server calls it when they leave no room for requests. It may be nil.
	Unblock func()

	guard              heapGuard
	draining           atomic.Bool
	handlers           atomic.Int64 // that are running
	streams            streams
	unfinished         unfinished
	turns              keyed.Slots[string] // of BackendConns, by namespace
	pool               connlimit.Pool
	accepting, workers sync.WaitGroup

	mu       sync.Mutex
	conns    map[*conn]bool
	accepted time.Time // of the newest connection
	sockets  map[*Socket]bool
	start    func(*Socket) // set by Serve, and called with mu held
	closed   bool          // no socket starts
}

// Draining reports whether the server is shutting down. Handlers must then answer with "Connection: close", which HTTP/2
// sends as GOAWAY: closing a connection unannounced could lose a request that is on its way.
func (s *Server) Draining() bool { return s.draining.Load() }

// Connections returns the number of open connections.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// Serve serves until ctx ends or a listener fails, and then shuts down within 25 s. It closes the listeners.
func (s *Server) Serve(ctx context.Context, logger *slog.Logger, ports ...Port) error {
	requests, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	s.guard.log = logger
	if s.MaxHeap > 0 {
		s.workers.Go(func() { s.watchHeap(requests) })
	}
	s.startSockets(requests, logger)
	servers := make([]*http.Server, len(ports))
	errs := make([]error, len(ports))
	for i, port := range ports {
		servers[i] = newHTTPServer(requests, logger, s.limit(port.Handler))
		l := &listener{Listener: s.pool.Listener(port.Listener, maxConnections, maxAllConnections), server: s}
		if port.GetCertificate != nil {
			l.tls = &tls.Config{
				GetCertificate:     port.GetCertificate,
				GetConfigForClient: hello.Check,
				NextProtos:         []string{"h2", "http/1.1"},
			}
		}
		s.accepting.Go(func() {
			if err := servers[i].Serve(l); ctx.Err() == nil {
				errs[i] = fmt.Errorf("serve %s: %w", l.Addr(), err)
				stop()
			}
		})
	}
	<-ctx.Done()

	start := time.Now()
	s.draining.Store(true)
	waitUntil(start.Add(stopAccepting), s.isDeserted)
	for _, port := range ports {
		_ = port.Listener.Close() // a listener that failed is closed already
	}
	sockets := s.closeSockets()
	s.accepting.Wait()
	// Shutdown drops requests that it has not read yet, so the last connections get time to send theirs.
	waitUntil(start.Add(closeIdle), s.isUnused)
	for _, srv := range append(servers, sockets...) {
		s.workers.Go(func() { _ = srv.Shutdown(requests) }) // fails only after abort
	}
	waitUntil(start.Add(closeAll), s.isUnused) // Shutdown does not wait for WebSockets
	abort()
	s.closeConns(func(*conn) bool { return true })
	s.workers.Wait()
	waitUntil(time.Now().Add(time.Second), s.isUnused)
	return errors.Join(errs...)
}

// startSockets starts the sockets that were added, and makes Add start further ones.
func (s *Server) startSockets(ctx context.Context, logger *slog.Logger) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start = func(k *Socket) {
		ctx, abort := context.WithCancel(ctx)
		k.startLocked(ctx, newHTTPServer(ctx, logger, s.limit(k.handler)), abort)
	}
	for k := range s.sockets {
		s.start(k)
	}
}

// closeSockets ends the accepting at all sockets, and returns their servers.
func (s *Server) closeSockets() (servers []*http.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for k := range s.sockets {
		_ = k.listener.Close() // Remove may have closed it
		servers = append(servers, k.http)
	}
	return servers
}

func newHTTPServer(ctx context.Context, logger *slog.Logger, handler http.Handler) *http.Server {
	// TLS ends in conn, so net/http recognises HTTP/2 on every port by the client's preface.
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           handler,
		Protocols:         &protocols,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: 128, MaxReadFrameSize: 16 << 10},
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          log.New(errorLog{logger}, "", 0),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext:       connContext,
		ConnState: func(c net.Conn, state http.ConnState) {
			if state == http.StateHijacked {
				c.(*conn).framing = framing{state: opaque}
			}
		},
	}
}

func (s *Server) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.handlers.Add(1)
		defer s.handlers.Add(-1)
		if r.ProtoMajor == 2 {
			owner := streamOwner{clientOf(r), r.Context().Value(connKey{}).(*conn)}
			if !s.streams.acquire(owner) {
				if s.Unblock != nil && s.streams.isBlocked() {
					s.Unblock()
				}
				http.Error(w, "too many open requests", http.StatusServiceUnavailable)
				return
			}
			defer s.streams.release(owner)
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Server) isUnused() bool { return s.Connections() == 0 && s.handlers.Load() == 0 }

// isDeserted reports whether clients have stopped coming.
func (s *Server) isDeserted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns) == 0 && time.Since(s.accepted) > time.Second
}

func (s *Server) closeConns(chosen func(*conn) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if chosen(c) {
			_ = c.socket.Close() // the connection's goroutine sees the error
		}
	}
}

func waitUntil(deadline time.Time, done func() bool) {
	for !done() && time.Now().Before(deadline) {
		time.Sleep(20 * time.Millisecond)
	}
}

// errorLog takes net/http's messages. Any client can cause most of them, so only panics are errors.
type errorLog struct{ log *slog.Logger }

// Write logs one message.
func (e errorLog) Write(line []byte) (int, error) {
	if text := strings.TrimSpace(string(line)); strings.Contains(text, ": panic serving ") {
		e.log.Error("serve request failed", "err", text)
	} else {
		e.log.Debug("serve connection failed", "err", text)
	}
	return len(line), nil
}
