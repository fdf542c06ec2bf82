// Package kubeapi serves the Kubernetes API over HTTPS. It translates paths,
// parameters and bodies into calls of api.Resources and api.PodStreams, and
// their results into the responses that Kubernetes clients expect. All decisions
// about objects are left to the API server, so that HTTP and gRPC behave the
// same.
package kubeapi

import (
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/version"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/discovery"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// Config holds the dependencies and settings of a Server.
type Config struct {
	API api.Resources
	// User authenticates a request (authn.Authenticator.Request).
	User func(r *http.Request) (api.User, error)
	// Hold returns a context for a long-running request. The context ends when the
	// client's credentials are no longer accepted (authn.Authenticator.Hold). If
	// Hold is nil, credentials are checked only at the start of a request.
	Hold func(ctx context.Context, s *tls.ConnectionState) (held context.Context, release func())
	// Authorize checks whether u may perform verb on t. It is used for streams;
	// API authorizes access to objects. If it is nil, only system:masters may open
	// streams.
	Authorize func(u api.User, t api.Target, verb string) error
	// Connect runs admission webhooks and policies for a stream (apiserver.Server.Connect). If it is nil,
	// streams are not reviewed.
	Connect func(ctx context.Context, u api.User, t api.Target, options runtime.Object) error
	// AuthorizePath authorizes access to non-resource paths. If it is nil,
	// everybody may read health and version, authenticated users may read
	// discovery and OpenAPI, and system:masters and system:monitoring may read the
	// metrics.
	AuthorizePath func(u api.User, verb, path string) error
	// HasRole reports whether a user may exceed authz.MaxWithoutRole. If it is nil, all may.
	HasRole func(api.User) bool
	// Streams serves logs, exec, attach and port-forward. If it is nil, these requests get 503.
	Streams api.PodStreams
	// Backends connects the proxy subresources to their backends. If it is nil,
	// these are answered with 503.
	Backends api.Backends
	// Routes passes the lines of routing.FeedPath to send (routefeed.Feed.Serve). If it is nil, that path is answered with 404.
	Routes func(ctx context.Context, send func(line []byte) error) error
	// Aggregated provides the aggregated API servers. It may be nil.
	Aggregated *aggregation.APIs
	// OpenAPI provides the schema documents. If it is nil, they are answered with
	// 404.
	OpenAPI OpenAPI
	// Audit records every request. If it is nil, nothing is recorded.
	Audit *audit.Log
	// OpenID provides the documents with which external systems verify service
	// account tokens. If it is nil, they are answered with 404.
	OpenID OpenID
	// Live holds the checks for /livez and /healthz, Ready the additional checks for /readyz.
	Live, Ready []Check
	// Registry is served on /metrics. New registers the server's own metrics in
	// it.
	Registry *prometheus.Registry
	Version  version.Info
	Log      *slog.Logger
	// Now is the clock for the ages in tables. If it is nil, time.Now is used.
	Now func() time.Time
	// Limits bounds the requests. Limits that are 0 have the defaults of
	// Kubernetes.
	Limits Limits
	// Flight holds the limits that the server shares with the gRPC API. If it is
	// nil, New creates one from Limits.
	Flight *Flight
}

// Server serves the API over HTTP. It is safe for concurrent use.
type Server struct {
	cfg     Config
	flight  *Flight
	metrics *metrics
	serveMx http.Handler
	zippers sync.Pool
	// long counts the running long-running requests, because http.Server.Shutdown
	// does not wait for hijacked connections.
	long sync.WaitGroup

	access     *access
	aggregator *aggregator
	objects    objectHandler
	documents  documentHandler
	health     healthHandler
	streams    streamHandler
	proxies    proxyHandler
	routes     routeHandler
}

// New returns a Server with the given configuration.
func New(cfg Config) *Server {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	cfg.Limits = cfg.Limits.orDefault()
	if cfg.Flight == nil {
		cfg.Flight = NewFlight(cfg.Limits)
	}
	served := func() *[]aggregation.Served { return nil }
	if cfg.Aggregated != nil {
		served = cfg.Aggregated.Served
	}
	codec := cfg.API.Codec()
	docs := discovery.Follow(codec.Catalog(), served)
	measured := newMetrics(cfg.Registry)
	checks := &access{authorize: cfg.Authorize, authorizePath: cfg.AuthorizePath, connect: cfg.Connect}
	aggregated := &aggregator{apis: cfg.Aggregated, access: checks, flight: cfg.Flight, log: cfg.Log}
	return &Server{
		cfg:        cfg,
		flight:     cfg.Flight,
		metrics:    measured,
		serveMx:    metricsHandler(cfg.Registry),
		zippers:    sync.Pool{New: func() any { return newZipper() }},
		access:     checks,
		aggregator: aggregated,
		objects:    objectHandler{api: cfg.API, render: render.New(codec, cfg.Now), docs: docs, access: checks, metrics: measured},
		documents:  documentHandler{catalog: codec.Catalog(), docs: docs, schemas: cfg.OpenAPI, aggregator: aggregated, log: cfg.Log},
		health:     healthHandler{live: cfg.Live, ready: cfg.Ready, log: cfg.Log},
		streams:    streamHandler{pods: cfg.Streams, access: checks},
		proxies:    proxyHandler{backends: cfg.Backends, access: checks, log: cfg.Log},
		routes:     routeHandler{feed: cfg.Routes, authenticate: cfg.User, access: checks},
	}
}

func newZipper() *gzip.Writer {
	z, err := gzip.NewWriterLevel(nil, gzip.BestSpeed)
	if err != nil { // the level is a constant
		panic(err)
	}
	return z
}

// call is the state of one request. The handlers, which hold what all requests share, read it and write to its reply.
type call struct {
	r    *http.Request
	user api.User
	path path
	// long means that the request has no time limit.
	long bool
	// sent is the body of a write request.
	sent []byte
	// badTimeout is the error of an invalid parameter timeout. It is returned once the request has its audit entry.
	badTimeout error
	// entry is the request's audit entry.
	entry *audit.Entry
	began time.Time
	reply response
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !s.flight.untrusted.Request(r.Context(), r.Header) {
		panic(http.ErrAbortHandler)
	}
	if r.Method != http.MethodGet {
		growStack(false)
	}
	began := time.Now()
	c := &call{
		r:     r,
		path:  parsePath(r.Method, r.URL),
		began: began,
		reply: response{w: &recorder{ResponseWriter: w}, request: r, zippers: &s.zippers, readWait: s.cfg.Limits.Unread},
	}
	w.Header().Set("Audit-Id", auditID(r))
	w.Header().Set("Cache-Control", "no-cache, private")
	defer func() {
		s.metrics.observe(c, s.cfg.API.Codec().Kinds(), time.Since(began))
	}()
	defer c.recorded()
	defer func() {
		if p := recover(); p != nil {
			s.panicked(c, p)
		}
	}()
	if r.ContentLength != 0 {
		defer c.reply.unread()()
	}
	c.long = s.longRunning(c)
	ctx, cancel, err := s.deadline(c)
	defer cancel()
	if err != nil {
		c.reply.fail(err)
		return
	}
	if c.long {
		s.long.Add(1)
		defer s.long.Done()
	}
	c.r = r.WithContext(ctx)
	if err := s.serve(c); err != nil {
		c.reply.fail(cmp.Or(authn.Revoked(ctx), err))
	}
}

// serve authenticates the request and passes it to its handler.
func (s *Server) serve(c *call) error {
	var err error
	if c.r.Header.Get("Impersonate-User") != "" {
		c.r = c.r.WithContext(authn.WithAction(c.r.Context(), c.action()))
	}
	c.user, err = s.cfg.User(c.r)
	s.record(c)
	if err := cmp.Or(c.badTimeout, err); err != nil {
		return err
	}
	if needsRole(c.r) && s.cfg.HasRole != nil && !s.cfg.HasRole(c.user) {
		return authz.ErrNoRole
	}
	if to, err := s.aggregator.find(c); err != nil || to != nil {
		if err == nil {
			err = s.aggregator.serve(c, *to)
		}
		return err
	}
	if !c.path.longRunning() {
		leave, err := s.enter(c)
		if err != nil {
			return err
		}
		defer leave()
		running := s.metrics.inFlight(c)
		running.Inc()
		defer running.Dec()
	}
	if c.path.resource {
		return s.serveResource(c)
	}
	return s.servePath(c)
}

// needsRole reports whether a request has a part that is costly to parse, and exceeds authz.MaxWithoutRole.
func needsRole(r *http.Request) bool {
	size := 0
	for _, name := range []string{"Accept", "Accept-Encoding", "Content-Type"} {
		for _, value := range r.Header[name] {
			size += len(value) + len(",")
		}
	}
	return max(size, len(r.RequestURI)) > authz.MaxWithoutRole
}

// action returns the verb and the target for which the request will be authorized.
func (c *call) action() authn.Action {
	p := c.subresource()
	switch {
	case !p.resource:
		return authn.Action{Verb: strings.ToLower(c.r.Method), Path: cmp.Or(strings.TrimSuffix(c.r.URL.Path, "/"), "/")}
	case p.stream():
		return authn.Action{Verb: p.streamVerb(), Target: p.Target}
	}
	return authn.Action{Verb: p.verb, Target: p.Target}
}

// enter acquires a concurrency slot. It first authorizes a write and reads its
// body, so that a slow client does not occupy a slot.
func (s *Server) enter(c *call) (leave func(), err error) {
	if !c.path.mutating() {
		return s.flight.enter(c.user, c.r.RemoteAddr, false)
	}
	if err := s.objects.allowed(c); err != nil {
		return nil, err
	}
	release, err := s.receive(c)
	if err != nil {
		return nil, err
	}
	place, err := s.flight.enter(c.user, c.r.RemoteAddr, true)
	if err != nil {
		release()
		return nil, err
	}
	return func() { place(); release() }, nil
}

// serveResource serves a request for objects or subresources.
func (s *Server) serveResource(c *call) error {
	if c.path.stream() {
		return s.streams.serve(c)
	}
	if c.path.proxied() {
		return s.proxies.serve(c)
	}
	err := s.objects.serve(c)
	switch apierr.KindOf(err) {
	case apierr.ErrBadRequest, apierr.ErrInvalid, apierr.ErrNotAcceptable, apierr.ErrUnsupportedMediaType, apierr.ErrTooLarge:
		if first := s.objects.allowed(c); first != nil {
			return first // authorization errors take precedence, and the API may not have been called
		}
	}
	return err
}

func errMethod() error {
	return apierr.New(apierr.ErrMethodNotAllowed, "the server does not allow this method on the requested resource")
}

// deadline returns the request's context. The context of a long-running request
// ends when the server stops; all other contexts end after the time limit or the
// timeout that the client requests. The caller must cancel it also after an error.
func (s *Server) deadline(c *call) (context.Context, context.CancelFunc, error) {
	ctx := c.r.Context()
	if c.long {
		ctx, cancel := s.hold(ctx, c)
		if stop, ok := ctx.Value(stopKey{}).(context.Context); ok {
			release := context.AfterFunc(stop, cancel)
			return ctx, func() { release(); cancel() }, c.reply.unlimit()
		}
		return ctx, cancel, c.reply.unlimit()
	}
	limit := s.cfg.Limits.Time
	if asked := c.r.URL.Query().Get("timeout"); asked != "" {
		d, err := time.ParseDuration(asked)
		if err != nil {
			c.badTimeout = apierr.BadRequest("invalid timeout specified in the request URL - %w", err)
		}
		if d > 0 { // slightly shorter, so that the client still receives the reason
			limit = min(limit, d-min(d/10, time.Second))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	return ctx, cancel, nil
}

// hold returns the context of a long-running request; see Config.Hold.
func (s *Server) hold(ctx context.Context, c *call) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if s.cfg.Hold == nil {
		return ctx, cancel
	}
	ctx, release := s.cfg.Hold(ctx, c.r.TLS)
	return ctx, func() { release(); cancel() }
}

// panicked responds to a request whose handler panicked.
func (s *Server) panicked(c *call, p any) {
	if p == http.ErrAbortHandler {
		panic(p)
	}
	c.entry.Panicked("the request could not be handled")
	s.cfg.Log.Error("request handler panicked",
		"method", c.r.Method, "path", c.r.URL.Path, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if c.reply.w.status != 0 {
		panic(http.ErrAbortHandler) // the response has started: abort it
	}
	c.reply.fail(apierr.Internal(errors.New("the request could not be handled")))
}

// auditID returns the ID of the request in logs: the client's Audit-Id header,
// if it is valid, or a new UUID.
func auditID(r *http.Request) string {
	if id := r.Header.Get("Audit-Id"); id != "" && len(id) <= 64 && printable(id) {
		return id
	}
	return string(uuid.NewUUID())
}

func printable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}
