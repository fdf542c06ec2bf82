package nodelink

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const maxChunk = 32 << 10

// memberStream is a stream that a member requested.
type memberStream struct {
	stream grpc.BidiStreamingClient[wherryv1.StreamRequest, wherryv1.StreamResponse]
	send   sync.Mutex
	// down receives the member's messages and is closed at the end of the stream. Only pump reads the
	// stream itself.
	down chan *wherryv1.StreamResponse
	rest []byte
}

// pump reads the stream until it or ctx ends.
func (c *memberStream) pump(ctx context.Context) {
	defer close(c.down)
	for {
		m, err := c.stream.Recv()
		if err != nil {
			return
		}
		select {
		case c.down <- m:
		case <-ctx.Done():
			return
		}
	}
}

func (c *memberStream) push(m *wherryv1.StreamRequest) error {
	c.send.Lock()
	defer c.send.Unlock()
	return c.stream.Send(m)
}

// Write sends bytes to the member.
func (c *memberStream) Write(p []byte) (int, error) {
	n := 0
	for len(p) > 0 {
		k := min(len(p), maxChunk)
		if err := c.push(&wherryv1.StreamRequest{Data: &wherryv1.StreamRequest_Bytes{Bytes: append([]byte(nil), p[:k]...)}}); err != nil {
			return n, err
		}
		n += k
		p = p[k:]
	}
	return n, nil
}

// Read returns the bytes that the member sends, until its end of data.
func (c *memberStream) Read(p []byte) (int, error) {
	for len(c.rest) == 0 {
		m, ok := <-c.down
		if !ok {
			return 0, io.ErrUnexpectedEOF
		}
		if m.GetEnd() {
			return 0, io.EOF
		}
		c.rest = m.GetBytes()
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// finish sends the result: the end of data, or the error.
func (c *memberStream) finish(err error) error {
	if err == nil {
		return c.push(&wherryv1.StreamRequest{Data: &wherryv1.StreamRequest_End{End: true}})
	}
	a, aerr := errorAny(err)
	if aerr != nil {
		return aerr
	}
	return c.push(&wherryv1.StreamRequest{Data: &wherryv1.StreamRequest_Error{Error: a}})
}

func errorAny(err error) (*anypb.Any, error) {
	st := apierr.StatusOf(err)
	return anyOf(&st)
}

// open serves an OpenStream request.
func (se *session) open(ctx context.Context, o *wherryv1.OpenStream) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := wherryv1.NewNodesClient(se.conn).Stream(ctx)
	if err == nil {
		err = stream.Send(&wherryv1.StreamRequest{Id: o.GetId()})
	}
	if err != nil {
		se.l.cfg.Log.Warn("open stream failed", "member", se.addr, "err", err)
		return
	}
	c := &memberStream{stream: stream, down: make(chan *wherryv1.StreamResponse)}
	se.l.group.Go(func() { c.pump(ctx) })
	err = se.run(ctx, cancel, c, o)
	if err != nil && ctx.Err() == nil && !errors.Is(err, io.EOF) {
		se.l.cfg.Log.Debug("stream ended", "member", se.addr, "err", err)
	}
	// Let the member read the last message before the stream is closed: the member ends the stream
	// when it has finished.
	if stream.CloseSend() == nil {
		c.drain()
	}
}

// drain reads until the member ends the stream.
func (c *memberStream) drain() {
	for range c.down { //nolint:revive // discard the remaining messages
	}
}

func (se *session) run(ctx context.Context, cancel context.CancelFunc, c *memberStream, o *wherryv1.OpenStream) error {
	h := se.l.cfg.Handler
	switch k := o.GetOpen().(type) {
	case *wherryv1.OpenStream_Logs:
		se.l.group.Go(func() { watchEnd(c, cancel) })
		return c.finish(h.Logs(ctx, k.Logs.GetPodUid(), k.Logs.GetRequest(), c))
	case *wherryv1.OpenStream_Exec:
		return se.exec(ctx, c, k.Exec)
	case *wherryv1.OpenStream_Dial:
		return se.dial(ctx, c, k.Dial)
	case *wherryv1.OpenStream_Images:
		if ref := k.Images.GetExportReference(); ref != "" {
			se.l.group.Go(func() { watchEnd(c, cancel) })
			return c.finish(h.ExportImage(ctx, ref, c))
		}
		return c.finish(apierr.New(apierr.ErrMethodNotAllowed, "this controld is too old to import images on this node: upgrade it"))
	case *wherryv1.OpenStream_Blob:
		se.l.group.Go(func() { watchEnd(c, cancel) })
		return c.finish(h.ServeBlob(ctx, k.Blob, c))
	case *wherryv1.OpenStream_Stage:
		return c.finish(h.StageImage(ctx, k.Stage, func(digest string, size int64) (io.Reader, error) {
			return io.LimitReader(c, size), c.push(&wherryv1.StreamRequest{Data: &wherryv1.StreamRequest_Want{Want: digest}})
		}))
	}
	return c.finish(unimplemented("stream"))
}

// watchEnd cancels a one-way stream when the member ends it.
func watchEnd(c *memberStream, cancel context.CancelFunc) {
	c.drain()
	cancel()
}

func (se *session) exec(ctx context.Context, c *memberStream, e *wherryv1.ExecOpen) error {
	next := func() (*wherryv1.ExecRequest, error) {
		m, ok := <-c.down
		if !ok {
			return nil, io.EOF
		}
		return m.GetExec(), nil
	}
	send := func(m *wherryv1.ExecResponse) error {
		return c.push(&wherryv1.StreamRequest{Data: &wherryv1.StreamRequest_Exec{Exec: m}})
	}
	code, err := se.l.cfg.Handler.Exec(ctx, e.GetPodUid(), e.GetStart(), next, send)
	if err != nil {
		return c.finish(err)
	}
	return send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Exit{Exit: &wherryv1.ExecExit{Code: code}}})
}

// dial connects and copies in both directions until both are done.
func (se *session) dial(ctx context.Context, c *memberStream, d *wherryv1.DialOpen) error {
	var conn net.Conn
	var err error
	if d.GetNoded() {
		conn, err = se.l.cfg.Handler.DialNoded(ctx)
	} else {
		conn, err = se.l.cfg.Handler.Dial(ctx, d.GetPodUid(), d.GetAddress())
	}
	if err != nil {
		return c.finish(err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // unblocks the copies; no one waits for the lost data
	defer stop()
	if err := c.push(&wherryv1.StreamRequest{Data: &wherryv1.StreamRequest_Bytes{}}); err != nil {
		return err
	}
	done := make(chan struct{})
	se.l.group.Go(func() { // ends when the member ends the stream, or conn is closed
		defer close(done)
		_, err := io.Copy(conn, c)
		if half, ok := conn.(interface{ CloseWrite() error }); ok && err == nil {
			err = half.CloseWrite()
		} else {
			err = conn.Close()
		}
		if err != nil && !errors.Is(err, net.ErrClosed) {
			se.l.cfg.Log.Debug("forwarded connection failed", "err", err)
		}
	})
	_, err = io.Copy(c, conn)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err = c.finish(err)
	<-done
	return err
}

// answer answers an ImagesCall, which may concern images or resource usage.
func (se *session) answer(ctx context.Context, call *wherryv1.ImagesCall) {
	reply := &wherryv1.ImagesReply{Id: call.GetId()}
	response, err := se.ask(ctx, call.GetRequest())
	if err == nil {
		reply.Response, err = anypb.New(response)
	}
	if err != nil {
		if reply.Error, err = errorAny(err); err != nil {
			se.l.cfg.Log.Warn("send response to a member failed", "err", err)
			return
		}
	}
	if err := se.push(&wherryv1.SessionRequest{Message: &wherryv1.SessionRequest_ImagesReply{ImagesReply: reply}}); err != nil {
		se.l.cfg.Log.Debug("send response to a member failed", "err", err)
	}
}

// ask gets the answer from the node.
func (se *session) ask(ctx context.Context, request *anypb.Any) (proto.Message, error) {
	m, err := request.UnmarshalNew()
	if errors.Is(err, protoregistry.NotFound) {
		return nil, unimplemented("request " + request.GetTypeUrl())
	}
	if err != nil {
		return nil, apierr.BadRequest("request of a member: %v", err)
	}
	h := se.l.cfg.Handler
	if _, ok := m.(*wherryv1.UsageRequest); ok {
		return h.Usage(ctx)
	}
	if r, ok := m.(*wherryv1.GetHistoryRequest); ok && se.l.cfg.History != nil {
		return se.l.cfg.History(r), nil
	}
	if response, err := h.AnswerImages(ctx, m); response != nil || err != nil {
		return response, err
	}
	return nil, unimplemented("request " + request.GetTypeUrl())
}

// unimplemented is the answer to requests of newer members, so that they do not wait.
func unimplemented(what string) error {
	return apierr.New(apierr.ErrMethodNotAllowed, "this node does not support the %s: upgrade its noded", what)
}
