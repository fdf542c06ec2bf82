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

// pooledBuffer is a capacity at which gRPC returns a buffer to its pool. It drops buffers of up to 1 KiB without notice.
const pooledBuffer = 2 << 10

// answer is a response with its reservation, which is held until the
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
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if isOpen(info.FullMethod) {
			return f.answerOpen(ctx, user, req, next)
		}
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

// MaxMetadata bounds the headers of a call, in bytes. They are read before the caller is known, and gRPC's default is 16 MiB.
const MaxMetadata = 256 << 10

// openAnswers bounds the bytes that unsent responses of health and reflection hold. Even a tiny response holds its call's metadata.
const openAnswers = 128 << 20

// reserveOpen reserves room for a message of health or reflection, and for the metadata of its call.
func (f *Flight) reserveOpen(ctx context.Context, m any) (*reservation, error) {
	room := f.openAnswers.reservationByAddress(ctx)
	return room, room.take(int64(MaxMetadata + proto.Size(m.(proto.Message))))
}

// answerOpen counts a health check from now until its response is sent.
func (f *Flight) answerOpen(
	ctx context.Context, user func(context.Context) (api.User, error), req any, next grpc.UnaryHandler,
) (any, error) {
	room, err := f.reserveOpen(ctx, req)
	if err != nil && !hasCredentials(ctx, user) { // asked last, because checking a token can need a majority
		return nil, err
	}
	resp, err := next(ctx, req)
	if err != nil {
		room.leave()
		return nil, err
	}
	return answer{resp.(proto.Message), room}, nil
}

// openStream counts the responses of a stream without credentials, which can outlast its handler.
type openStream struct {
	grpc.ServerStream
	flight *Flight
}

// SendMsg implements grpc.ServerStream.
func (s openStream) SendMsg(m any) error {
	room, err := s.flight.reserveOpen(s.Context(), m)
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(answer{m.(proto.Message), room})
}

// Codec encodes the responses that a Flight has counted, refuses requests above maxElements, and leaves the rest to next.
func Codec(next encoding.CodecV2) encoding.CodecV2 { return codec{next} }

type codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	a, ok := v.(answer)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, 0, pooledBuffer), a.Message)
	if err != nil {
		a.reservation.leave()
		return nil, err
	}
	leave := sync.OnceFunc(a.reservation.leave)
	// If the connection closes, gRPC drops unsent buffers without calling Put.
	// This cleanup then releases the reservation.
	runtime.AddCleanup(&b[:1][0], func(leave func()) { leave() }, leave)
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
