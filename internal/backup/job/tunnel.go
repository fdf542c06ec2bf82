package job

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// fileTimeout limits the transfer of one file of a repository.
const fileTimeout = 15 * time.Minute

// Access is the method AccessRepository of a node's or a member's client.
type Access func(context.Context, ...grpc.CallOption) (internalv1.Node_AccessRepositoryClient, error)

// Forward returns a handler for restic's REST protocol that makes one call of access for each request. The
// other side responds with Answer. target is a directory for a node, and the ID of a job for a member.
func Forward(access Access, target string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), fileTimeout)
		defer cancel()
		head, body, err := roundTrip(ctx, access, target, r)
		if err != nil {
			http.Error(w, oneLine(err.Error()), http.StatusBadGateway)
			return
		}
		setHeader(w.Header(), "Content-Type", head.GetContentType())
		setHeader(w.Header(), "Content-Length", head.GetContentLength())
		setHeader(w.Header(), "Content-Range", head.GetContentRange())
		w.WriteHeader(int(head.GetStatus()))
		if _, err := io.Copy(w, body); err != nil {
			panic(http.ErrAbortHandler) // break the connection, so that restic notices that the file is incomplete
		}
	})
}

func setHeader(h http.Header, name, value string) {
	if value != "" {
		h.Set(name, value)
	}
}

// roundTrip sends a request, and returns the first message of the response and its body.
func roundTrip(
	ctx context.Context, access Access, target string, r *http.Request,
) (*internalv1.AccessRepositoryResponse, io.Reader, error) {
	stream, err := access(ctx)
	if err != nil {
		return nil, nil, err
	}
	err = stream.Send(&internalv1.AccessRepositoryRequest{
		Target:        target,
		Method:        r.Method,
		Path:          r.URL.Path,
		Range:         r.Header.Get("Range"),
		ContentLength: r.ContentLength,
	})
	if err == nil && r.Body != nil {
		send := func(b []byte) error { return stream.Send(&internalv1.AccessRepositoryRequest{Data: b}) }
		_, err = io.Copy(bytestream.Writer(send), r.Body)
	}
	if err == nil {
		err = stream.CloseSend()
	}
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the early response or the reason
		return nil, nil, err
	}
	head, err := stream.Recv()
	if err != nil {
		return nil, nil, err
	}
	if code := head.GetStatus(); code < http.StatusOK || code > 599 {
		return nil, nil, fmt.Errorf("the response has the invalid status %d", code)
	}
	return head, bytestream.NewReader(bytestream.Payloads(stream.Recv)), nil
}

// Answer lets h serve a request that Forward has sent. first is the stream's first message.
func Answer(
	ctx context.Context, stream internalv1.Node_AccessRepositoryServer, first *internalv1.AccessRepositoryRequest, h http.Handler,
) (err error) {
	var body io.Reader = bytestream.NewReader(bytestream.Payloads(stream.Recv))
	length := max(first.GetContentLength(), -1)
	if length >= 0 { // the check for free space relies on it
		body = io.LimitReader(body, length)
	}
	r, err := http.NewRequestWithContext(ctx, first.GetMethod(), "/", body)
	if err != nil {
		return apierr.BadRequest("%v", err)
	}
	r.URL.Path = first.GetPath()
	r.ContentLength = length
	setHeader(r.Header, "Range", first.GetRange())
	defer func() {
		switch p := recover(); p {
		case nil:
		case http.ErrAbortHandler:
			err = apierr.Unavailable("the response is incomplete")
		default:
			panic(p)
		}
	}()
	w := &response{stream: stream, header: http.Header{}}
	h.ServeHTTP(w, r)
	w.WriteHeader(http.StatusOK)
	return w.err
}

// response is an http.ResponseWriter on a stream.
type response struct {
	stream internalv1.Node_AccessRepositoryServer
	header http.Header
	begun  bool
	err    error // of the first send that failed
}

// Header implements http.ResponseWriter.
func (w *response) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter. Only the first call counts.
func (w *response) WriteHeader(status int) {
	if w.begun {
		return
	}
	w.begun = true
	w.err = w.stream.Send(&internalv1.AccessRepositoryResponse{
		Status:        int32(status),
		ContentType:   w.header.Get("Content-Type"),
		ContentLength: w.header.Get("Content-Length"),
		ContentRange:  w.header.Get("Content-Range"),
	})
}

// Write implements http.ResponseWriter.
func (w *response) Write(p []byte) (n int, _ error) {
	w.WriteHeader(http.StatusOK)
	if w.err == nil {
		send := func(b []byte) error { return w.stream.Send(&internalv1.AccessRepositoryResponse{Data: b}) }
		n, w.err = bytestream.Writer(send).Write(p)
	}
	return n, w.err
}
