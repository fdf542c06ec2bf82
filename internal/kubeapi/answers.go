package kubeapi

import (
	"context"
	"runtime"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/internal/api"
)

// largeAnswer is the size in bytes from which gRPC responses count against
// Limits.Answers.
const largeAnswer = 64 << 10

// answer is a large response with its reservation, which is held until the
// response is sent.
type answer struct {
	proto.Message
	reservation *reservation
}

// Answers returns the interceptor that limits the bytes of large responses. gRPC
// queues a response after the handler returns, so responses could pile up for a
// client that does not read. The server must also use Codec, which releases the
// reservation.
func (f *Flight) Answers(user func(context.Context) (api.User, error)) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		resp, err := next(ctx, req)
		m, ok := resp.(proto.Message)
		if err != nil || !ok {
			return resp, err
		}
		size := proto.Size(m)
		if size < largeAnswer {
			return resp, nil
		}
		u, err := user(ctx)
		if err != nil {
			return nil, err
		}
		s := f.answers.reservation(u, "")
		if err := s.take(int64(size)); err != nil {
			return nil, err
		}
		return answer{m, s}, nil
	}
}

// Codec encodes the responses that Answers has counted, refuses requests above maxElements, and leaves the rest to next.
func Codec(next encoding.CodecV2) encoding.CodecV2 { return codec{next} }

type codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	a, ok := v.(answer)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	b, err := proto.Marshal(a.Message)
	if err != nil {
		a.reservation.leave()
		return nil, err
	}
	leave := sync.OnceFunc(a.reservation.leave)
	// If the connection closes, gRPC drops unsent buffers without calling Put.
	// This cleanup then releases the reservation.
	runtime.AddCleanup(&b[0], func(leave func()) { leave() }, leave)
	return mem.BufferSlice{mem.NewBuffer(&b, sent(leave))}, nil
}

// sent is the buffer pool of a single buffer. gRPC calls Put after it has sent
// the buffer.
type sent func()

// Get implements mem.BufferPool.
func (sent) Get(size int) *[]byte {
	b := make([]byte, size)
	return &b
}

// Put implements mem.BufferPool.
func (s sent) Put(*[]byte) { s() }
