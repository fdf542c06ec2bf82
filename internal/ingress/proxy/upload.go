package proxy

import (
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// upload follows the body of a request on its way from the client. The transport's goroutines and timers use it too.
type upload struct {
	req *request
	res *response

	begun    atomic.Bool
	ended    atomic.Bool // the body was read to its end
	received atomic.Int64

	recording *recording // nil unless mirrors or retries need the body
}

func (u *upload) bodyRemains() bool { return u.req.in.ContentLength != 0 && !u.ended.Load() }

// closeIfBodyRemains ends an HTTP/1 connection after the response, if the next request's start may never be reached.
func (u *upload) closeIfBodyRemains() {
	if u.req.in.ProtoMajor == 1 && u.bodyRemains() {
		u.res.Header().Set("Connection", "close")
	}
}

// interruptBody ends a wait for the client, which the transport would sit out. The handler may have returned.
func (u *upload) interruptBody() {
	if u.req.in.ProtoMajor == 2 {
		_ = u.req.in.Body.Close() // never fails
	} else {
		_ = http.NewResponseController(u.res).SetReadDeadline(time.Unix(1, 0)) // fails if the connection is closed
	}
}

// withdraw takes the body from an attempt for the next one. It returns false if a part of the body is lost.
func (u *upload) withdraw(body *requestBody) bool {
	_, complete := u.recording.body()
	return body == nil || complete || body.state.CompareAndSwap(bodyUnread, bodyWithdrawn)
}

// The states of a requestBody.
const (
	bodyUnread = iota
	bodyStarted
	bodyWithdrawn // for the next attempt
)

// requestBody is the client's body, as one attempt sees it.
type requestBody struct {
	upload   *upload
	timeouts *timeouts
	limit    int64 // the route's MaxBody
	from     io.Reader
	state    atomic.Int32
	// attemptEnded is closed when nobody needs the body any more.
	attemptEnded <-chan struct{}
	// endsByItself is true if the upload cannot be waiting for the endpoint: Read is waiting for the client, or has failed for good.
	endsByItself atomic.Bool
}

// Read implements io.Reader.
func (b *requestBody) Read(p []byte) (int, error) {
	b.state.CompareAndSwap(bodyUnread, bodyStarted)
	if b.state.Load() == bodyWithdrawn {
		return 0, http.ErrBodyReadAfterClose
	}
	u := b.upload
	u.begun.Store(true)
	b.timeouts.sending(false) // waiting for the client is not the endpoint's fault
	b.endsByItself.Store(true)
	n, err := b.from.Read(p)
	b.timeouts.sending(true)
	select {
	case <-b.attemptEnded: // more data could make the transport wait for the endpoint, after limitStuckUpload has let it pass
		return 0, errClientBody
	default:
		b.endsByItself.Store(false)
	}
	switch total := u.received.Add(int64(n)); {
	case b.limit > 0 && total > b.limit:
		return 0, errTooLarge
	case err == io.EOF:
		u.ended.Store(true)
	case err != nil:
		return n, errClientBody
	}
	u.recording.add(p[:n], err == io.EOF)
	return n, err
}

// Close interrupts a Read of an HTTP/2 stream: the transport waits for that when an endpoint ends a stream before the
// client does. Closing an HTTP/1 body would block instead.
func (b *requestBody) Close() error {
	if in := b.upload.req.in; in.ProtoMajor == 2 && b.state.Load() == bodyStarted {
		return in.Body.Close()
	}
	return nil
}
