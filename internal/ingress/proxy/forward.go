package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	maxAttempts = 3
	// flushInterval limits how long a part of a response with a length waits for the rest. A response without a length is
	// passed on at once. Most responses are complete earlier, and take one write.
	flushInterval = 5 * time.Millisecond
	// statusClientClosed is logged, as by nginx, if the client's connection failed before the response.
	statusClientClosed = 499
)

var (
	errTooLarge    = errors.New("the request's body is too large")
	errClientBody  = errors.New("the request's body is incomplete or malformed")
	errNoEndpoints = errors.New("the backend has no endpoints")
)

// forward sends the request to an endpoint, and the response to the client.
func (x *exchange) forward() {
	target, err := x.targetURL()
	if err != nil {
		x.refuse(http.StatusBadRequest, err)
		return
	}
	x.toCanary = x.choosesCanary()
	if x.in.ContentLength != 0 {
		// Otherwise net/http discards the rest of the body when the response begins. HTTP/2 is always full duplex.
		_ = http.NewResponseController(x).EnableFullDuplex()
	}
	in := x.in
	if r := x.route; r.ConnectTimeout > 0 || r.ReadTimeout > 0 || r.SendTimeout > 0 {
		var ctx context.Context
		ctx, x.timeouts = withTimeouts(in.Context(), r.Route)
		defer x.timeouts.stop()
		in = in.WithContext(ctx)
	}
	if x.listener != nil {
		if limits := x.route.Limits; limits != nil && limits.Request > 0 {
			in, x.requestDeadline = x.withDeadline(in, limits.Request-time.Since(x.start), errRequestTimeout)
		}
		defer func() {
			x.attemptDeadline.end()
			x.requestDeadline.end()
			x.endCopies()
		}()
	}
	if in.ContentLength != 0 && isHTTP2(x.protocol()) {
		var ctx context.Context
		ctx, x.cancelUpload = context.WithCancel(in.Context())
		defer x.cancelUpload()
		in = in.WithContext(ctx)
	}
	reverse := httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { x.prepare(r.Out, target) },
		Transport: x, ErrorHandler: x.fail, BufferPool: x, ErrorLog: x.proxy.errorLog,
	}
	reverse.ModifyResponse = func(res *http.Response) error {
		// The header of an empty response is never flushed early, because it must carry the end of an HTTP/2 stream:
		// gRPC clients accept a status in the header ("trailers-only") in no other form.
		if res.ContentLength != 0 {
			reverse.FlushInterval = flushInterval
		}
		return x.accept(res)
	}
	reverse.ServeHTTP(x, in)
}

// protocol returns the protocol of the request to the endpoint.
func (x *exchange) protocol() routing.Protocol {
	switch {
	case x.share != nil:
		return x.share.Protocol
	case x.route.Protocol != routing.AutoHTTP:
		return x.route.Protocol
	case x.scheme == "https":
		return routing.HTTPS
	}
	return routing.HTTP
}

// prepare completes the outgoing request. ReverseProxy has already removed the headers that Connection names, so a client
// cannot have ours removed.
func (x *exchange) prepare(out *http.Request, target *url.URL) {
	out.URL = target
	out.Host = x.authority()
	out.Trailer = nil
	h := out.Header
	delete(h, "Expect") // net/http answers it when the body is read
	if protocol := h.Get("Upgrade"); protocol != "" && (!mayUpgrade(protocol) || isHTTP2(x.protocol())) {
		delete(h, "Upgrade")
		delete(h, "Connection")
	}
	if x.route.BasicAuth != nil {
		delete(h, "Authorization")
	}
	x.setForwarding(h, x.fromProxy)
	x.filterRequest(out)
	if x.route.ExternalAuth != nil {
		x.setIdentity(h)
	}
}

// RoundTrip tries endpoints until one answers.
func (x *exchange) RoundTrip(out *http.Request) (*http.Response, error) {
	if x.listener != nil {
		if err := x.beginCopies(out); err != nil {
			return nil, err
		}
	}
	tried := make([]*endpoint, 0, maxAttempts)
	var unreachable error // ends the attempts unless another endpoint remains
	for {
		method, err := x.chooseEndpoint(tried)
		if err != nil {
			return nil, err
		}
		if unreachable != nil && slices.Contains(tried, x.endpoint) {
			return nil, unreachable
		}
		transport, err := x.proxy.transport(x.endpoint, method)
		if err != nil {
			return nil, err
		}
		if len(tried) > 0 {
			x.proxy.retries.Add(1)
		}
		tried = append(tried, x.endpoint)

		request, body, progress := x.newAttempt(out, method)
		res, err := transport.RoundTrip(request)
		if err != nil && errors.Is(context.Cause(request.Context()), errAttemptTimeout) {
			err = errAttemptTimeout
		}
		unreachable = nil
		switch {
		case x.wantsRetry(len(tried), res, err) && out.Context().Err() == nil && x.withdraw(body):
			if err == nil {
				res.Body.Close()
			}
			x.attemptDeadline.end()
			if !wake.Sleep(out.Context(), max(x.route.Limits.Backoff, minBackoff)) {
				return nil, context.Cause(out.Context())
			}
		case err == nil:
			return res, nil
		case errors.Is(err, errConnect) && len(tried) < maxAttempts && request.Context().Err() == nil && x.withdraw(body):
			unreachable = err
		case len(tried) >= maxAttempts || x.retries() > 0 || request.Context().Err() != nil || !mayRepeat(out.Method, body, progress):
			return nil, err
		}
	}
}

// chooseEndpoint sets the backend and the endpoint of the next attempt.
func (x *exchange) chooseEndpoint(tried []*endpoint) (connectMethod, error) {
	// Endpoints may have left since the request began. The route may have left too, with its backend.
	key := x.target().Backend
	b := x.proxy.table.Load().backends[key]
	if b == nil {
		b = x.table.backends[key]
	}
	method, err := x.table.connectMethodFor(b, x.gateway, x.protocol(), x.share != nil && x.share.Verify)
	if err == nil {
		x.backend = b
		x.endpoint = b.pick(x.pinnedEndpoint(b), tried)
	}
	return method, err
}

// newAttempt returns the request to the endpoint. body is nil unless the request reads from the client.
func (x *exchange) newAttempt(out *http.Request, m connectMethod) (request *http.Request, body *requestBody, progress *sendProgress) {
	request = addressed(out, x.endpoint, m)
	if data, complete := x.recording.body(); complete {
		request.Body = io.NopCloser(bytes.NewReader(data))
	} else if out.Body != nil {
		body = &requestBody{x: x, from: out.Body}
		request.Body = body
	}
	if body == nil && !isSafe(out.Method) {
		request, progress = traceSend(request)
	}
	if limits := x.route.Limits; limits != nil && limits.Attempt > 0 {
		x.attemptDeadline.end()
		request, x.attemptDeadline = x.withDeadline(request, limits.Attempt, errAttemptTimeout)
	}
	return request, body, progress
}

// withdraw takes the body from an attempt for the next one. It returns false if a part of the body is lost.
func (x *exchange) withdraw(body *requestBody) bool {
	_, complete := x.recording.body()
	return body == nil || complete || body.state.CompareAndSwap(bodyUnread, bodyWithdrawn)
}

// mayRepeat reports whether a failed request was not sent, or does no harm if it arrives twice.
func mayRepeat(method string, body *requestBody, progress *sendProgress) bool {
	if body != nil {
		return body.state.CompareAndSwap(bodyUnread, bodyWithdrawn)
	}
	return isSafe(method) || !progress.begun.Load()
}

func isSafe(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// sendProgress records whether the transport has begun to write a request. It has not if the connection could
// not be made, or if the endpoint had just closed the idle connection that the transport chose.
type sendProgress struct{ begun atomic.Bool }

// traceSend returns a copy of r whose progress is recorded.
func traceSend(r *http.Request) (*http.Request, *sendProgress) {
	progress := &sendProgress{}
	trace := &httptrace.ClientTrace{WroteHeaderField: func(string, []string) { progress.begun.Store(true) }}
	return r.WithContext(httptrace.WithClientTrace(r.Context(), trace)), progress
}

// The states of a requestBody.
const (
	bodyUnread = iota
	bodyStarted
	bodyWithdrawn // for the next attempt
)

// requestBody is the client's body, as one attempt sees it.
type requestBody struct {
	x     *exchange
	from  io.Reader
	state atomic.Int32
}

// Read implements io.Reader.
func (b *requestBody) Read(p []byte) (int, error) {
	b.state.CompareAndSwap(bodyUnread, bodyStarted)
	if b.state.Load() == bodyWithdrawn {
		return 0, http.ErrBodyReadAfterClose
	}
	x := b.x
	x.bodyBegun.Store(true)
	x.timeouts.sending(false) // waiting for the client is not the endpoint's fault
	n, err := b.from.Read(p)
	x.timeouts.sending(true)
	switch total := x.received.Add(int64(n)); {
	case x.route.MaxBody > 0 && total > x.route.MaxBody:
		return 0, errTooLarge
	case err == io.EOF:
		x.bodyRead.Store(true)
	case err != nil:
		return n, errClientBody
	}
	x.recording.add(p[:n], err == io.EOF)
	return n, err
}

// Close interrupts a Read of an HTTP/2 stream: the transport waits for that when an endpoint ends a stream before the
// client does. Closing an HTTP/1 body would block instead.
func (b *requestBody) Close() error {
	if b.x.in.ProtoMajor == 2 && b.state.Load() == bodyStarted {
		return b.x.in.Body.Close()
	}
	return nil
}

// accept prepares the endpoint's response for the client.
func (x *exchange) accept(res *http.Response) error {
	if res.StatusCode == http.StatusSwitchingProtocols {
		// ReverseProxy checks this too, but leaves the connection open.
		if asked := res.Request.Header.Get("Upgrade"); asked == "" || !strings.EqualFold(asked, res.Header.Get("Upgrade")) {
			return errors.New("the endpoint switched to a protocol that was not requested")
		}
		if x.bodyRemains() { // the transport and the new protocol would both read the client's connection
			return errors.New("the endpoint switched protocols before the end of the request")
		}
		x.requestDeadline.lift()
		x.attemptDeadline.lift()
	} else {
		x.closeIfBodyRemains()
	}
	if x.cancelUpload != nil {
		res.Body = cancelingBody{res.Body, x.cancelUpload}
	}
	res.Body = x.timeouts.watch(res.Body)
	x.length = res.ContentLength
	x.pin()
	x.beginResponse(res.StatusCode, res.Header)
	if res.Header["Content-Type"] == nil {
		x.Header()["Content-Type"] = nil // or net/http guesses one
	}
	return nil
}

func (x *exchange) bodyRemains() bool { return x.in.ContentLength != 0 && !x.bodyRead.Load() }

// closeIfBodyRemains ends an HTTP/1 connection after the response, if the next request's start may never be reached.
func (x *exchange) closeIfBodyRemains() {
	if x.in.ProtoMajor == 1 && x.bodyRemains() {
		x.Header().Set("Connection", "close")
	}
}

func (x *exchange) fail(_ http.ResponseWriter, out *http.Request, err error) {
	if x.status != 0 { // during an upgrade
		x.err = err
		return
	}
	x.closeIfBodyRemains()
	var netErr net.Error
	switch {
	case errors.Is(context.Cause(out.Context()), errRequestTimeout):
		x.refuse(http.StatusGatewayTimeout, errRequestTimeout)
	case errors.Is(err, errAttemptTimeout):
		x.refuse(http.StatusGatewayTimeout, err)
	case errors.Is(err, errInvalidBackend):
		x.refuse(http.StatusInternalServerError, err)
	case errors.Is(err, errNoEndpoints):
		x.refuse(http.StatusServiceUnavailable, err)
	case errors.Is(err, errTooLarge):
		x.refuse(http.StatusRequestEntityTooLarge, err)
	case errors.Is(err, errClientBody):
		x.refuse(http.StatusBadRequest, err)
	case x.in.Context().Err() != nil:
		x.refuse(http.StatusBadRequest, nil) // net/http also cancels a request whose body it cannot read
		x.status = statusClientClosed
	case out.Context().Err() != nil:
		x.refuse(http.StatusGatewayTimeout, context.Cause(out.Context()))
	case errors.As(err, &netErr) && netErr.Timeout():
		x.refuse(http.StatusGatewayTimeout, err)
	default:
		x.refuse(http.StatusBadGateway, err)
	}
}

// Large buffers save system calls. Streams get small buffers, because they hold them for long.
const (
	smallBuffer = 32 << 10
	largeBuffer = 128 << 10
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([smallBuffer]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBuffer]byte) }}
)

// Get implements httputil.BufferPool.
func (x *exchange) Get() []byte {
	if x.length >= largeBuffer {
		return largeBuffers.Get().(*[largeBuffer]byte)[:]
	}
	return smallBuffers.Get().(*[smallBuffer]byte)[:]
}

// Put implements httputil.BufferPool.
func (x *exchange) Put(b []byte) {
	if len(b) == largeBuffer {
		largeBuffers.Put((*[largeBuffer]byte)(b))
	} else {
		smallBuffers.Put((*[smallBuffer]byte)(b))
	}
}
