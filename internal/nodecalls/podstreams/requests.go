package podstreams

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// maxHead bounds the request line and the header of a request, in bytes.
const maxHead = 256 << 10

// requests forwards the HTTP/1 requests of one connection to a backend and authorizes the method of
// each. A refused or malformed request ends the connection.
type requests struct {
	in  io.Reader
	out io.Writer
	// conn is an established connection; dial opens further connections.
	conn net.Conn
	dial func(context.Context) (net.Conn, error)
	may  func(method string) error
}

// serve forwards requests until the client closes the connection.
func (r *requests) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	transport := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			conn := r.conn
			r.conn = nil
			if conn != nil {
				return conn, nil
			}
			conn, err := r.dial(ctx)
			if err == nil {
				context.AfterFunc(ctx, func() { _ = conn.Close() }) // pending reads and writes then fail
			}
			return conn, err
		},
		DisableCompression: true, MaxConnsPerHost: 1, MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
	}
	defer transport.CloseIdleConnections()
	head := &io.LimitedReader{R: r.in}
	in := bufio.NewReader(head)
	for {
		head.N = maxHead
		req, err := http.ReadRequest(in)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case head.N <= 0:
			return r.refuse(apierr.BadRequest("the header of a request must not be longer than %d bytes", maxHead))
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			return r.refuse(apierr.BadRequest("only HTTP requests may be sent here: %w", err))
		}
		head.N = math.MaxInt64
		if err := r.may(req.Method); err != nil {
			return r.refuse(err)
		}
		more, err := r.pass(ctx, transport, req, in)
		if err != nil || !more {
			return err
		}
	}
}

// pass forwards one request and reports whether another may follow.
func (r *requests) pass(ctx context.Context, transport *http.Transport, req *http.Request, in io.Reader) (more bool, err error) {
	if req.Header.Get("Expect") != "" { // answered here, without asking the backend
		req.Header.Del("Expect")
		if _, err := io.WriteString(r.out, "HTTP/1.1 100 Continue\r\n\r\n"); err != nil {
			return false, err
		}
	}
	to := req.WithContext(ctx)
	// A placeholder: the transport dials the backend itself.
	to.URL.Scheme = "http"
	to.URL.Host = "backend"
	to.RequestURI = ""
	if _, ok := to.Header["User-Agent"]; !ok {
		to.Header.Set("User-Agent", "") // keep net/http from adding its default
	}
	resp, err := transport.RoundTrip(to)
	if err != nil {
		return false, r.refuse(unreached(err))
	}
	defer resp.Body.Close()
	resp.Request = req
	out := bufio.NewWriterSize(r.out, bytestream.MaxChunk)
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return false, r.upgraded(resp, out, in)
	}
	resp.Body = flushing{resp.Body, out}
	resp.Close = resp.Close || req.Close
	// Wrap out to hide its ReadFrom: io.Copy would otherwise bypass the flushing body.
	if err := errors.Join(resp.Write(struct{ io.Writer }{out}), out.Flush()); err != nil {
		return false, err // closing the connection tells the client that the answer is incomplete
	}
	// Closing the body discards the part of the request that the backend did not read.
	return !resp.Close, req.Body.Close()
}

// upgraded copies bytes in both directions after the backend has switched protocols.
func (r *requests) upgraded(resp *http.Response, out *bufio.Writer, in io.Reader) error {
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if !ok {
		return errors.New("the upgraded connection is not writable")
	}
	resp.Body = http.NoBody
	resp.ContentLength = 0
	if err := errors.Join(resp.Write(out), out.Flush()); err != nil {
		return err
	}
	go func() { // ends with the stream, which ends when the handler returns
		_, _ = io.Copy(conn, in) // the client knows about its own errors
		_ = conn.Close()
	}()
	_, err := io.Copy(r.out, conn)
	if errors.Is(err, net.ErrClosed) {
		return nil // the client closed the connection
	}
	return err
}

// refuse answers with a Status, as the HTTP API does. No further request is served.
func (r *requests) refuse(why error) error {
	st := apierr.StatusOf(why)
	st.Kind = "Status"
	st.APIVersion = "v1"
	b, err := json.Marshal(st)
	if err != nil {
		return err
	}
	code := int(st.Code)
	head := "HTTP/1.1 " + strconv.Itoa(code) + " " + http.StatusText(code) +
		"\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: " + strconv.Itoa(len(b)) + "\r\n\r\n"
	_, err = r.out.Write(append([]byte(head), b...))
	return err
}

// unreached returns the error that a client gets when a backend cannot be reached.
func unreached(err error) error {
	if apierr.KindOf(err) != apierr.ErrInternal {
		return err
	}
	return apierr.Unavailable("error trying to reach service: %w", err)
}

// flushing is a response body that flushes out before each read, so that data is not held back
// while the backend is idle.
type flushing struct {
	io.ReadCloser
	out *bufio.Writer
}

// Read implements io.Reader.
func (f flushing) Read(p []byte) (int, error) {
	if err := f.out.Flush(); err != nil {
		return 0, err
	}
	return f.ReadCloser.Read(p)
}
