package kubeapi

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"html"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/proxy"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

const (
	// maxPage and maxUnpacked bound the pages whose links are rewritten, in bytes,
	// before and after decompression. Longer pages are passed on unchanged.
	maxPage, maxUnpacked = 2 << 20, 8 << 20
	// maxPrefixes bounds the bytes that the prefixes of all links add to a page.
	maxPrefixes = 16 << 20
	// flushProxied is the longest delay before a backend's output is passed on.
	flushProxied = 100 * time.Millisecond
)

// proxyHandler connects clients to the ports of pods, services and nodes.
type proxyHandler struct {
	backends api.Backends // may be nil
	access   *access
	log      *slog.Logger
}

// serve serves the proxy subresource of pods, services and nodes by
// forwarding the request to the backend.
func (h *proxyHandler) serve(c *call) error {
	t := c.path.Target
	if (t.Resource == "nodes") != (t.Namespace == "") {
		return errNotServed()
	}
	scheme, name, port, ok := utilnet.SplitSchemeNamePort(t.Name)
	if !ok {
		return apierr.BadRequest("invalid %s request %q", strings.TrimSuffix(t.Resource, "s"), t.Name)
	}
	if err := h.access.mayStream(c, c.path.verb); err != nil {
		return err
	}
	if h.backends == nil {
		return apierr.Unavailable("this server has no connection to nodes, so it cannot serve %s/proxy", t.Resource)
	}
	if err := h.access.review(c, api.ProxyOptions(t.Resource, c.path.rest)); err != nil {
		return err
	}
	b, err := h.backends.Backend(c.r.Context(), t.Resource, t.Namespace, name, port)
	if err != nil {
		return err
	}
	at := &url.URL{Scheme: scheme, Host: b.Address, Path: c.path.rest, RawPath: c.path.rawRest, RawQuery: c.r.URL.RawQuery}
	if b.Noded || at.Scheme == "" {
		at.Scheme = "http" // the session to noded is already encrypted
	}
	transport := h.transport(c, b)
	defer transport.CloseIdleConnections()
	reads := c.r.Method == http.MethodGet || c.r.Method == http.MethodHead
	if c.path.rest == "" && reads && !streaming.Requested(c.r) {
		to := c.r.URL.EscapedPath() + "/"
		if q := c.r.URL.RawQuery; q != "" {
			to += "?" + q
		}
		c.reply.w.Header().Set("Location", to)
		c.reply.w.WriteHeader(http.StatusMovedPermanently)
		return nil
	}
	h.proxy(c, at, transport, b.Noded)
	return nil
}

// transport returns a transport that connects to one backend, whatever the
// address in the URL. Its connections are closed when the request ends.
func (h *proxyHandler) transport(c *call, b api.Backend) *http.Transport {
	ctx := c.r.Context()
	return &http.Transport{
		DialContext: func(dial context.Context, _, _ string) (net.Conn, error) {
			conn, err := h.backends.DialBackend(dial, b)
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { _ = conn.Close() }) // pending reads and writes then fail
			return conn, nil
		},
		// Pods use self-signed certificates, if any. As in Kubernetes, these are not
		// verified.
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, VerifyPeerCertificate: certparse.CheckChain}, // see above
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
	}
}

// proxy forwards a request. After an upgrade it copies bytes in both directions.
func (h *proxyHandler) proxy(c *call, at *url.URL, transport http.RoundTripper, noded bool) {
	prefix := url.URL{Scheme: c.r.URL.Scheme, Host: c.r.URL.Host, Path: strings.TrimSuffix(c.r.URL.Path, c.path.rest)}
	rewrite := &proxy.Transport{
		Scheme: prefix.Scheme, Host: prefix.Host, PathPrepend: prefix.Path,
		RoundTripper: shortPages{next: transport, maxLinks: maxPrefixes / len(html.EscapeString(prefix.String()))},
	}
	p := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL = at
			r.Out.Host = r.In.Host
			r.Out.Header["X-Forwarded-For"] = r.In.Header["X-Forwarded-For"]
			if host, _, err := net.SplitHostPort(r.In.RemoteAddr); err == nil {
				r.Out.Header.Set("X-Forwarded-For", strings.Join(append(r.In.Header["X-Forwarded-For"], host), ", "))
			}
			dropCredentials(r.Out.Header)
		},
		Transport: rewrite, FlushInterval: flushProxied, ErrorLog: log.New(logWriter{h.log}, "", 0),
		ModifyResponse: func(r *http.Response) error {
			if noded || !c.staysBelow(rewrite.PathPrepend, r.Header.Get("Location")) {
				if err := refuseRedirect(r); err != nil {
					return err
				}
			}
			longPage(r.Header)
			for name := range r.Header { // the backend must not set the CORS policy of this origin
				if strings.HasPrefix(name, "Access-Control-Allow-") {
					r.Header.Del(name)
				}
			}
			return nil
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) { c.reply.fail(unreached(err)) },
	}
	if streaming.Requested(c.r) {
		p.Transport = transport
		p.ModifyResponse = acceptUpgrade
	}
	p.ServeHTTP(&endsWith{recorder: c.reply.w, ctx: c.r.Context()}, c.r)
}

// refuseRedirect returns an error for a redirect. Clients follow redirects with their credentials, and repeat the method
// and the body (CVE-2022-3172).
func refuseRedirect(r *http.Response) error {
	if r.StatusCode/100 != 3 || r.StatusCode == http.StatusNotModified {
		return nil
	}
	return apierr.Unavailable("the backend attempted to redirect this request, which is not permitted")
}

// staysBelow reports whether a redirect of the request leads to a path of this server below prefix.
func (c *call) staysBelow(prefix, location string) bool {
	to, err := c.r.URL.Parse(location)
	if err != nil {
		return false
	}
	relative := to.Scheme == "" && to.Host == ""
	thisServer := to.Scheme == "https" && to.Host == c.r.Host
	if !relative && !thisServer {
		return false
	}
	// A client may resolve an encoded "..", or read a backslash as a slash, and so reach another path with its credentials.
	mayEscape := slices.Contains(strings.Split(to.Path, "/"), "..") || strings.Contains(location, `\`)
	return strings.HasPrefix(to.Path+"/", prefix+"/") && !mayEscape
}

// dropCredentials removes the user's credentials from a request, because a
// backend could use them to act as the user.
func dropCredentials(h http.Header) {
	h.Del("Authorization")
	dropTokenProtocols(h)
	for name := range h {
		if strings.HasPrefix(name, "Impersonate-") {
			h.Del(name)
		}
	}
}

// dropTokenProtocols removes the WebSocket subprotocols in which browsers send their token to a Kubernetes API server.
func dropTokenProtocols(h http.Header) {
	const name = "Sec-Websocket-Protocol"
	protocols := strings.Split(strings.Join(h.Values(name), ","), ",")
	isToken := func(protocol string) bool { return strings.Contains(protocol, "bearer.authorization.k8s.io") }
	if !slices.ContainsFunc(protocols, isToken) {
		return
	}
	h.Del(name)
	if others := slices.DeleteFunc(protocols, isToken); len(others) > 0 {
		h.Set(name, strings.TrimSpace(strings.Join(others, ",")))
	}
}

// unreached returns the client's error when a backend could not be reached.
func unreached(err error) error {
	if apierr.KindOf(err) != apierr.ErrInternal {
		return err
	}
	return apierr.Unavailable("error trying to reach service: %w", err)
}

// acceptUpgrade passes on the response to an upgrade request only if it switches protocols or reports an error.
func acceptUpgrade(r *http.Response) error {
	if r.StatusCode != http.StatusSwitchingProtocols && r.StatusCode < http.StatusBadRequest {
		return apierr.Unavailable("error trying to reach service: invalid upgrade response: status code %d", r.StatusCode)
	}
	if conn, ok := r.Body.(io.ReadWriteCloser); ok {
		// Hide CloseWrite: a backend could otherwise keep the connection after the client has left.
		r.Body = struct{ io.ReadWriteCloser }{conn}
	}
	return nil
}

// shortPages limits the rewriting of links to short pages: it hides the content
// type of longer pages from the rewriting transport.
type shortPages struct {
	next     http.RoundTripper
	maxLinks int
}

// pageType is the header that temporarily holds the content type of a long page.
const pageType = "X-Wherry-Page-Type"

// RoundTrip implements http.RoundTripper.
func (s shortPages) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := s.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	resp.Header.Del(pageType)
	kind, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	if strings.TrimSpace(kind) != "text/html" || r.Method == http.MethodHead {
		return resp, nil
	}
	start, err := io.ReadAll(io.LimitReader(resp.Body, maxPage+1))
	if err != nil {
		return nil, errors.Join(err, resp.Body.Close())
	}
	resp.Body = joined{io.MultiReader(bytes.NewReader(start), resp.Body), resp.Body}
	if len(start) > maxPage || !s.staysShort(resp.Header.Get("Content-Encoding"), start) {
		resp.Header.Set(pageType, resp.Header.Get("Content-Type"))
		resp.Header.Del("Content-Type")
	}
	return resp, nil
}

// staysShort reports whether a page can be decompressed and exceeds neither maxUnpacked nor maxLinks.
func (s shortPages) staysShort(encoding string, page []byte) bool {
	switch encoding {
	case "":
	case "gzip":
		z, err := gzip.NewReader(bytes.NewReader(page))
		if err != nil {
			return false
		}
		page, err = io.ReadAll(io.LimitReader(z, maxUnpacked+1))
		if err != nil || len(page) > maxUnpacked {
			return false
		}
	default:
		return false
	}
	return bytes.Count(page, []byte("=")) <= s.maxLinks // every link is the value of an attribute
}

// longPage restores the content type of a long page.
func longPage(h http.Header) {
	if kind := h.Get(pageType); kind != "" {
		h.Set("Content-Type", kind)
		h.Del(pageType)
	}
}

// joined combines a Reader with the Closer of another value.
type joined struct {
	io.Reader
	io.Closer
}

// endsWith is a ResponseWriter whose hijacked connection is closed when the
// request ends.
type endsWith struct {
	*recorder
	ctx context.Context
}

// Hijack implements http.Hijacker.
func (w *endsWith) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buf, err := w.recorder.Hijack()
	if err == nil {
		context.AfterFunc(w.ctx, func() { _ = conn.Close() }) // pending reads and writes then fail
	}
	return conn, buf, err
}
