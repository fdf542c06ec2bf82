package kubeapi

import (
	"log"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

// aggregator passes requests on to the aggregated API servers.
type aggregator struct {
	apis   *aggregation.APIs // may be nil
	access *access
	flight *Flight
	log    *slog.Logger
	// fetches maps the servers' namespaces to the semaphores of bufferedTransport.
	fetches sync.Map
}

// find returns the aggregated API server for a path below /apis, or nil if the path is
// served locally.
func (h *aggregator) find(c *call) (*webhook.Server, error) {
	parts := strings.SplitN(c.r.URL.Path, "/", 5) // "", apis, GROUP, VERSION, …
	namesVersion := len(parts) >= 4 && parts[1] == "apis" && parts[3] != ""
	if h.apis == nil || !namesVersion {
		return nil, nil
	}
	return h.apis.Find(c.r.Context(), parts[2], parts[3])
}

// longRunning reports whether the request has no time limit: watches and streams, whichever server serves them.
func (s *Server) longRunning(c *call) bool {
	if c.path.longRunning() {
		return true
	}
	p := c.subresource()
	if !p.resource { // discovery, which every pod may read
		return false
	}
	switch p.Subresource {
	case "attach", "exec", "log", "portforward", "proxy":
	default:
		if !streaming.Requested(c.r) {
			return false
		}
	}
	to, err := s.aggregator.find(c)
	return err == nil && to != nil
}

// serve authorizes a request and forwards it to an aggregated API server.
func (h *aggregator) serve(c *call, to webhook.Server) error {
	if strings.Contains(c.r.URL.Path, "//") {
		return errNoPage // servers could interpret the path differently
	}
	c.path = c.subresource()
	var err error
	if c.path.resource {
		err = h.access.authorize(c.user, c.path.Target, c.path.verb)
	} else {
		err = h.access.mayPath(c, strings.TrimSuffix(c.r.URL.Path, "/"))
	}
	if err != nil {
		return err
	}
	if !c.long {
		leave, err := h.flight.enter(c.user, c.r.RemoteAddr, c.path.mutating())
		if err != nil {
			return err
		}
		defer leave()
	}
	// Clients that have reached a resource expect to find it in discovery.
	if parts := strings.SplitN(c.r.URL.Path, "/", 5); !h.apis.Listed(parts[2], parts[3]) {
		return apierr.Unavailable("the API server of %s/%s has not answered yet", parts[2], parts[3])
	}
	return h.forward(c, to)
}

// subresource returns the request's path, cut off after the subresource. As in Kubernetes, longer paths need
// the same permission as the subresource.
func (c *call) subresource() path {
	p := c.path
	at := *c.r.URL
	const longest = 10 // "", apis, GROUP, VERSION, watch, namespaces, NS, RESOURCE, NAME, SUBRESOURCE
	parts := strings.SplitN(at.Path, "/", longest+1)
	for parts = parts[:min(len(parts), longest)]; !p.resource && len(parts) > 4; parts = parts[:len(parts)-1] {
		at.Path = strings.Join(parts, "/")
		p = parsePath(c.r.Method, &at)
	}
	return p
}

// forward proxies the request to an aggregated API server, with headers that identify the user.
func (h *aggregator) forward(c *call, to webhook.Server) error {
	at, err := to.Address()
	if err != nil {
		return err
	}
	transport, err := h.apis.Transport(to)
	if err != nil {
		return err
	}
	if !c.path.resource {
		running, _ := h.fetches.LoadOrStore(to.Service.Namespace, semaphore.NewWeighted(maxFetches))
		transport = bufferedTransport{transport, running.(*semaphore.Weighted), h.flight.time}
	}
	at.Path = c.r.URL.Path
	at.RawPath = c.r.URL.RawPath
	at.RawQuery = c.r.URL.RawQuery
	p := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL = at
			r.Out.Host = at.Host
			dropCredentials(r.Out.Header)
			aggregation.Identify(r.Out.Header, c.user)
		},
		Transport: transport, FlushInterval: -1, ErrorLog: log.New(logWriter{h.log}, "", 0),
		ModifyResponse: refuseRedirect,
		ErrorHandler:   func(_ http.ResponseWriter, _ *http.Request, err error) { c.reply.fail(unreached(err)) },
	}
	p.ServeHTTP(&endsWith{recorder: c.reply.w, ctx: c.r.Context()}, c.r)
	return nil
}

// served returns the group versions of the aggregated API servers.
func (h *aggregator) served() []aggregation.Served {
	if h.apis == nil || h.apis.Served() == nil {
		return nil
	}
	return *h.apis.Served()
}
