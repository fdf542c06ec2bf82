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
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/version"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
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
	docs    *discovery.Current
	render  *render.Renderer
	flight  *Flight
	metrics *metrics
	serveMx http.Handler
	zippers sync.Pool
	// long counts the running long-running requests, because http.Server.Shutdown
	// does not wait for hijacked connections.
	long sync.WaitGroup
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
	return &Server{
		cfg: cfg, docs: discovery.Follow(cfg.API.Codec().Catalog(), served), render: render.New(cfg.API.Codec(), cfg.Now),
		flight: cfg.Flight, metrics: newMetrics(cfg.Registry), serveMx: metricsHandler(cfg.Registry),
		zippers: sync.Pool{New: func() any { return newZipper() }},
	}
}

func newZipper() *gzip.Writer {
	z, err := gzip.NewWriterLevel(nil, gzip.BestSpeed)
	if err != nil { // the level is a constant
		panic(err)
	}
	return z
}

// call is the state of one request.
type call struct {
	server *Server
	w      *recorder
	r      *http.Request
	user   api.User
	path   path
	// long means that the request has no time limit.
	long bool
	// sent is the body of a write request.
	sent []byte
	warn []string
	// entry is the request's audit entry. refused is the error that was returned
	// to the client, if any.
	entry   *audit.Entry
	refused *metav1.Status
	began   time.Time
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		growStack(false)
	}
	began := time.Now()
	c := &call{server: s, w: &recorder{ResponseWriter: w}, r: r, path: parsePath(r.Method, r.URL), began: began}
	w.Header().Set("Audit-Id", auditID(r))
	w.Header().Set("Cache-Control", "no-cache, private")
	defer func() {
		s.metrics.observe(c, time.Since(began))
	}()
	defer c.recorded()
	defer func() {
		if p := recover(); p != nil {
			s.panicked(c, p)
		}
	}()
	if r.ContentLength != 0 {
		defer c.unread()()
	}
	c.long = c.longRunning()
	ctx, cancel, err := c.deadline()
	if err != nil {
		c.fail(err)
		return
	}
	defer cancel()
	if c.long {
		s.long.Add(1)
		defer s.long.Done()
	}
	c.r = r.WithContext(ctx)
	if err := c.serve(); err != nil {
		c.fail(cmp.Or(authn.Revoked(ctx), err))
	}
}

// serve authenticates the request and passes it to its handler.
func (c *call) serve() error {
	var err error
	if c.r.Header.Get("Impersonate-User") != "" {
		c.r = c.r.WithContext(authn.WithAction(c.r.Context(), c.action()))
	}
	c.user, err = c.server.cfg.User(c.r)
	c.record(c.began)
	if err != nil {
		return err
	}
	if to, err := c.aggregated(); err != nil || to != nil {
		if err == nil {
			err = c.serveAggregated(*to)
		}
		return err
	}
	if !c.path.longRunning() {
		leave, err := c.enter()
		if err != nil {
			return err
		}
		defer leave()
		running := c.server.metrics.inFlight(c)
		running.Inc()
		defer running.Dec()
	}
	if c.path.resource {
		return c.serveResource()
	}
	return c.servePath()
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
func (c *call) enter() (leave func(), err error) {
	if !c.path.mutating() {
		return c.server.flight.enter(c.user, c.r.RemoteAddr, false)
	}
	if err := c.allowed(); err != nil {
		return nil, err
	}
	release, err := c.receive()
	if err != nil {
		return nil, err
	}
	place, err := c.server.flight.enter(c.user, c.r.RemoteAddr, true)
	if err != nil {
		release()
		return nil, err
	}
	return func() { place(); release() }, nil
}

// serveResource serves a request for objects or subresources.
func (c *call) serveResource() error {
	if c.path.stream() {
		return c.serveStream()
	}
	if c.path.proxied() {
		return c.serveProxy()
	}
	err := c.handle()
	switch apierr.KindOf(err) {
	case apierr.ErrBadRequest, apierr.ErrInvalid, apierr.ErrNotAcceptable, apierr.ErrUnsupportedMediaType, apierr.ErrTooLarge:
		if first := c.allowed(); first != nil {
			return first // authorization errors take precedence, and the API may not have been called
		}
	}
	return err
}

// allowed runs the checks that the API server runs before it parses options and
// bodies: whether the user is authorized, and whether the resource supports the
// verb.
func (c *call) allowed() error {
	t := c.path.Target
	verb := c.path.verb
	if verb == "" {
		return errMethod()
	}
	k, err := c.kind()
	if err != nil {
		return err
	}
	if err := c.server.cfg.Authorize(c.user, t, verb); err != nil {
		return err
	}
	verbs := k.Verbs
	if sub, ok := k.Subresource(t.Subresource); ok {
		verbs = sub.Verbs
	}
	if !slices.Contains(verbs, verb) {
		return errMethod()
	}
	return nil
}

// handle passes a request to the handler for its verb.
func (c *call) handle() error {
	switch c.path.verb {
	case "get":
		return c.get()
	case "list":
		return c.list()
	case "watch":
		return c.watch()
	case "create":
		return c.create()
	case "update":
		return c.update()
	case "patch":
		return c.patch()
	case "delete":
		return c.delete()
	case "deletecollection":
		return c.deleteCollection()
	}
	return errMethod()
}

func errMethod() error {
	return apierr.New(apierr.ErrMethodNotAllowed, "the server does not allow this method on the requested resource")
}

// deadline returns the request's context. The context of a long-running request
// ends when the server stops; all other contexts end after the time limit or the
// timeout that the client requests.
func (c *call) deadline() (context.Context, context.CancelFunc, error) {
	ctx := c.r.Context()
	if c.long {
		ctx, cancel := c.hold(ctx)
		if stop, ok := ctx.Value(stopKey{}).(context.Context); ok {
			release := context.AfterFunc(stop, cancel)
			return ctx, func() { release(); cancel() }, c.unlimit()
		}
		return ctx, cancel, c.unlimit()
	}
	limit := c.server.cfg.Limits.Time
	if asked := c.r.URL.Query().Get("timeout"); asked != "" {
		d, err := time.ParseDuration(asked)
		if err != nil {
			return nil, nil, apierr.BadRequest("invalid timeout specified in the request URL - %w", err)
		}
		if d > 0 { // slightly shorter, so that the client still receives the reason
			limit = min(limit, d-min(d/10, time.Second))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	return ctx, cancel, nil
}

// hold returns the context of a long-running request; see Config.Hold.
func (c *call) hold(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if c.server.cfg.Hold == nil {
		return ctx, cancel
	}
	ctx, release := c.server.cfg.Hold(ctx, c.r.TLS)
	return ctx, func() { release(); cancel() }
}

// unlimit removes the server's read and write deadlines from the connection for
// the duration of this request.
func (c *call) unlimit() error {
	rc := http.NewResponseController(c.w)
	for _, set := range []func(time.Time) error{rc.SetReadDeadline, rc.SetWriteDeadline} {
		if err := set(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return err
		}
	}
	return nil
}

// unread allows the response to be sent before the request body, which the
// handler may never read, has arrived. The returned function bounds the time for
// reading the rest of the body. HTTP/2 needs none of this: the stream ends with
// the response.
func (c *call) unread() (after func()) {
	if c.r.ProtoMajor != 1 {
		return func() {}
	}
	rc := http.NewResponseController(c.w)
	_ = rc.EnableFullDuplex()                                            // always supported by HTTP/1
	return func() { _ = rc.SetReadDeadline(time.Now().Add(headerWait)) } // fails only if the connection is closed
}

// panicked responds to a request whose handler panicked.
func (s *Server) panicked(c *call, p any) {
	if p == http.ErrAbortHandler {
		panic(p)
	}
	c.entry.Panicked("the request could not be handled")
	s.cfg.Log.Error("request handler panicked",
		"method", c.r.Method, "path", c.r.URL.Path, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if c.w.status != 0 {
		panic(http.ErrAbortHandler) // the response has started: abort it
	}
	c.fail(apierr.Internal(errors.New("the request could not be handled")))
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
