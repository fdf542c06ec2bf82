package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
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

// forwarder makes the attempts to send an admitted request to an endpoint, and passes the answer on.
type forwarder struct {
	proxy *Proxy
	req   *request
	sel   *selection
	res   *response
	auth  *authenticator

	backend  *backend  // of the last attempt
	endpoint *endpoint // of the last attempt
	timeouts *timeouts // nil if the route has none

	requestDeadline, attemptDeadline deadline

	upload       upload
	cancelUpload context.CancelFunc // nil unless the request has a body and the endpoint speaks HTTP/2
	awaitingBody int                // the number of mirrors that need the recording
}

// forward sends the request to an endpoint, and the response to the client.
func (f *forwarder) forward() {
	target, err := f.sel.targetURL()
	if err != nil {
		f.res.refuse(http.StatusBadRequest, err)
		return
	}
	f.sel.toCanary = f.sel.choosesCanary()
	if f.req.in.ContentLength != 0 {
		// Otherwise net/http discards the rest of the body when the response begins. HTTP/2 is always full duplex.
		_ = http.NewResponseController(f.res).EnableFullDuplex()
	}
	in := f.req.in
	if r := f.sel.route; r.ConnectTimeout > 0 || r.ReadTimeout > 0 || r.SendTimeout > 0 {
		var ctx context.Context
		ctx, f.timeouts = withTimeouts(in.Context(), r.Route)
		defer f.timeouts.stop()
		in = in.WithContext(ctx)
	}
	if f.sel.onListener {
		if limits := f.sel.route.Limits; limits != nil && limits.Request > 0 {
			in, f.requestDeadline = f.upload.withDeadline(in, limits.Request-time.Since(f.req.start), errRequestTimeout)
		}
		defer func() {
			f.attemptDeadline.end()
			f.requestDeadline.end()
			f.endRecording()
		}()
	}
	if in.ContentLength != 0 && isHTTP2(f.sel.protocol()) {
		var ctx context.Context
		ctx, f.cancelUpload = context.WithCancel(in.Context())
		defer f.cancelUpload()
		in = in.WithContext(ctx)
	}
	reverse := httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { f.prepare(r.Out, target) },
		Transport: f, ErrorHandler: f.fail, BufferPool: f.res, ErrorLog: f.proxy.errorLog,
	}
	reverse.ModifyResponse = func(res *http.Response) error {
		// The header of an empty response is never flushed early, because it must carry the end of an HTTP/2 stream:
		// gRPC clients accept a status in the header ("trailers-only") in no other form.
		if res.ContentLength != 0 {
			reverse.FlushInterval = flushInterval
		}
		return f.accept(res)
	}
	reverse.ServeHTTP(f.res, in)
}

// prepare completes the outgoing request. ReverseProxy has already removed the headers that Connection names, so a client
// cannot have ours removed.
func (f *forwarder) prepare(out *http.Request, target *url.URL) {
	out.URL = target
	out.Host = f.req.authority()
	out.Trailer = nil
	h := out.Header
	delete(h, "Expect") // net/http answers it when the body is read
	if !f.req.isUpgrade() {
		delete(h, "Upgrade")
		delete(h, "Connection")
	}
	if f.sel.route.BasicAuth != nil {
		delete(h, "Authorization")
	}
	f.sel.setForwarding(h, f.req.fromProxy)
	f.sel.passSealed(h)
	f.sel.filterRequest(out)
	if f.sel.route.ExternalAuth != nil {
		f.auth.setIdentity(h)
	}
}

// RoundTrip tries endpoints until one answers.
func (f *forwarder) RoundTrip(out *http.Request) (*http.Response, error) {
	if f.sel.onListener {
		if err := f.beginRecording(out); err != nil {
			return nil, err
		}
	}
	out = withConnLease(out, f.sel.protocol(), f.sel.route.Source.Namespace)
	tried := make([]*endpoint, 0, maxAttempts)
	var unreachable error // ends the attempts unless another endpoint remains
	for {
		method, err := f.chooseEndpoint(tried)
		if err != nil {
			return nil, err
		}
		if unreachable != nil && slices.Contains(tried, f.endpoint) {
			return nil, unreachable
		}
		transport, err := f.proxy.transport(f.endpoint, method)
		if err != nil {
			return nil, err
		}
		if len(tried) > 0 {
			f.proxy.retries.Add(1)
		}
		tried = append(tried, f.endpoint)

		attempt, body, progress := f.newAttempt(out, method)
		res, err := sendAttempt(transport, attempt, f.sel.route.Source.Namespace)
		if err != nil && errors.Is(context.Cause(attempt.Context()), errAttemptTimeout) {
			err = errAttemptTimeout
		}
		unreachable = nil
		switch {
		case errors.Is(err, errEvicted) && out.Context().Err() == nil && f.upload.withdraw(body):
			tried = tried[:len(tried)-1] // the endpoint has not failed, so the attempt does not count
		case f.sel.wantsRetry(len(tried), res, err) && out.Context().Err() == nil && f.upload.withdraw(body):
			if err == nil {
				res.Body.Close()
			}
			f.attemptDeadline.end()
			if !wake.Sleep(out.Context(), max(f.sel.route.Limits.Backoff, minBackoff)) {
				return nil, context.Cause(out.Context())
			}
		case err == nil:
			return res, nil
		case errors.Is(err, errConnect) && mayFailOver(attempt, tried) && f.upload.withdraw(body):
			unreachable = err
		case !mayFailOver(attempt, tried) || f.sel.retries() > 0: // a route with retries of its own gets no others
			return nil, err
		case !mayRepeat(out.Method, body, progress): // the endpoint may have acted on the request
			return nil, err
		}
	}
}

// mayFailOver reports whether attempts and time remain for another endpoint after a failed attempt.
func mayFailOver(attempt *http.Request, tried []*endpoint) bool {
	return len(tried) < maxAttempts && attempt.Context().Err() == nil
}

// chooseEndpoint sets the backend and the endpoint of the next attempt.
func (f *forwarder) chooseEndpoint(tried []*endpoint) (connectMethod, error) {
	// Endpoints may have left since the request began. The route may have left too, with its backend.
	key := f.sel.target().Backend
	b := f.proxy.table.Load().backends[key]
	if b == nil {
		b = f.sel.backend(key)
	}
	method, err := connectMethodFor(b, f.sel.gateway, f.sel.protocol(), f.sel.share != nil && f.sel.share.Verify)
	if err == nil {
		f.backend = b
		f.endpoint = b.pick(f.sel.pinnedEndpoint(b), tried)
	}
	return method, err
}

// newAttempt returns the request to the endpoint. body is nil unless the request reads from the client.
func (f *forwarder) newAttempt(out *http.Request, m connectMethod) (attempt *http.Request, body *requestBody, progress *sendProgress) {
	if limits := f.sel.route.Limits; limits != nil && limits.Attempt > 0 {
		f.attemptDeadline.end()
		out, f.attemptDeadline = f.upload.withDeadline(out, limits.Attempt, errAttemptTimeout)
	}
	attempt = addressed(out, f.endpoint, m) // after the deadline, which the dial must see
	if data, complete := f.upload.recording.body(); complete {
		attempt.Body = io.NopCloser(bytes.NewReader(data))
	} else if out.Body != nil {
		body = f.newBody(out)
		attempt.Body = body
	}
	if body == nil && !isSafe(out.Method) {
		attempt, progress = traceSend(attempt)
	}
	return attempt, body, progress
}

func (f *forwarder) newBody(r *http.Request) *requestBody {
	return &requestBody{upload: &f.upload, timeouts: f.timeouts, limit: f.sel.route.MaxBody, from: r.Body, attemptEnded: r.Context().Done()}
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

// accept prepares the endpoint's response for the client.
func (f *forwarder) accept(res *http.Response) error {
	if len(res.Header)+len(res.Trailer) > maxResponseFields {
		return fmt.Errorf("the endpoint's response has more than %d header fields", maxResponseFields)
	}
	if res.StatusCode < 100 || res.StatusCode > 999 { // net/http's client accepts any number, but its server does not
		return fmt.Errorf("the endpoint's response has the invalid status %d", res.StatusCode)
	}
	if res.StatusCode == http.StatusSwitchingProtocols {
		// ReverseProxy checks this too, but leaves the connection open.
		if asked := res.Request.Header.Get("Upgrade"); asked == "" || !strings.EqualFold(asked, res.Header.Get("Upgrade")) {
			return errors.New("the endpoint switched to a protocol that was not requested")
		}
		if f.upload.bodyRemains() { // the transport and the new protocol would both read the client's connection
			return errors.New("the endpoint switched protocols before the end of the request")
		}
		f.requestDeadline.lift()
		f.attemptDeadline.lift()
	} else {
		f.upload.closeIfBodyRemains()
	}
	if f.cancelUpload != nil {
		res.Body = cancelingBody{res.Body, f.cancelUpload}
	}
	res.Body = f.timeouts.watch(res.Body)
	f.res.length = res.ContentLength
	f.pin()
	f.res.begin(res.StatusCode, res.Header)
	if res.Header["Content-Type"] == nil {
		f.res.Header()["Content-Type"] = nil // or net/http guesses one
	}
	return nil
}

func (f *forwarder) fail(_ http.ResponseWriter, out *http.Request, err error) {
	if f.res.status != 0 { // during an upgrade
		f.res.err = err
		return
	}
	f.upload.closeIfBodyRemains()
	var netErr net.Error
	switch {
	case errors.Is(context.Cause(out.Context()), errRequestTimeout):
		f.res.refuse(http.StatusGatewayTimeout, errRequestTimeout)
	case errors.Is(err, errAttemptTimeout):
		f.res.refuse(http.StatusGatewayTimeout, err)
	case errors.Is(err, errInvalidBackend):
		f.res.refuse(http.StatusInternalServerError, err)
	case errors.Is(err, errNoEndpoints):
		f.res.refuse(http.StatusServiceUnavailable, err)
	case errors.Is(err, errTooLarge):
		f.res.refuse(http.StatusRequestEntityTooLarge, err)
	case errors.Is(err, errClientBody):
		f.res.refuse(http.StatusBadRequest, err)
	case f.req.in.Context().Err() != nil:
		f.res.refuse(http.StatusBadRequest, nil) // net/http also cancels a request whose body it cannot read
		f.res.status = statusClientClosed
	case out.Context().Err() != nil:
		f.res.refuse(http.StatusGatewayTimeout, context.Cause(out.Context()))
	case errors.As(err, &netErr) && netErr.Timeout():
		f.res.refuse(http.StatusGatewayTimeout, err)
	default:
		f.res.refuse(http.StatusBadGateway, err)
	}
}
