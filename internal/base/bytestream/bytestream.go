// Package bytestream turns a stream of messages with payloads, such as a gRPC stream, into an io.Reader,
// an io.Writer or a net.Conn.
package bytestream

import (
	"bytes"
	"slices"
)

// MaxChunk is the largest payload that a Writer sends.
const MaxChunk = 32 << 10

// The flow-control windows of a gRPC connection that carries many streams of bytes. gRPC's own windows grow to 16 MiB, which every
// stream whose reader stalls would hold.
const (
	StreamWindow = 512 << 10
	ConnWindow   = 4 << 20
)

// Reader reads the payloads of a stream.
type Reader struct {
	next func() ([]byte, error)
	rest []byte
	err  error
}

// NewReader returns a Reader of the payloads that next returns. It does not call next again after an error.
func NewReader(next func() ([]byte, error)) *Reader { return &Reader{next: next} }

// Payloads returns a function for NewReader that gets the field data of the messages that recv returns.
func Payloads[M interface{ GetData() []byte }](recv func() (M, error)) func() ([]byte, error) {
	return func() ([]byte, error) {
		m, err := recv()
		if err != nil {
			return nil, err
		}
		return m.GetData(), nil
	}
}

// Read implements io.Reader. Even if p is empty, it waits until there are data or the stream has ended.
func (r *Reader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 && r.err == nil {
		r.rest, r.err = r.next()
	}
	if len(r.rest) == 0 {
		return 0, r.err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Writer sends one payload. It may retain the bytes.
type Writer func([]byte) error

// Write implements io.Writer. It sends copies of at most MaxChunk bytes.
func (send Writer) Write(p []byte) (int, error) {
	written := 0
	for chunk := range slices.Chunk(p, MaxChunk) {
		if err := send(bytes.Clone(chunk)); err != nil {
			return written, err
		}
		written += len(chunk)
	}
	return written, nil
}

// ReadCloser is a Reader whose Close ends the stream.
type ReadCloser struct {
	*Reader
	// Cancel ends the stream.
	Cancel func()
}

// Close implements io.Closer.
func (r ReadCloser) Close() error {
	r.Cancel()
	return nil
}
