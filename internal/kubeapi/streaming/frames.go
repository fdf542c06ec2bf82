package streaming

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
)

const (
	// maxData is the maximum size of the data frames passed to the SPDY library. The library
	// allocates a whole frame once it has the header, and queues up to 250 frames for streams that
	// are not read.
	maxData = 16 << 10
	// maxControl bounds all other frames, which contain compressed headers.
	maxControl = 16 << 10
)

// framed splits the data frames of a SPDY connection into small frames, so that a client
// cannot control how much memory a frame takes or how much data is queued.
type framed struct {
	net.Conn
	from io.Reader
	head [8]byte // stream, flags and length of the current frame
	out  []byte  // header bytes not yet returned to the reader
	body int     // bytes of that frame not yet returned
	rest int     // bytes split off for further frames
}

// Read implements net.Conn.
func (f *framed) Read(p []byte) (int, error) {
	for len(f.out) == 0 && f.body == 0 {
		if err := f.next(); err != nil {
			return 0, err
		}
	}
	if len(f.out) > 0 {
		n := copy(p, f.out)
		f.out = f.out[n:]
		return n, nil
	}
	n, err := f.from.Read(p[:min(len(p), f.body)])
	f.body -= n
	return n, err
}

// next prepares the header of the next frame, or of the next part of a split frame.
func (f *framed) next() error {
	if f.rest > 0 {
		f.cut()
		return nil
	}
	if _, err := io.ReadFull(f.from, f.head[:]); err != nil {
		return err
	}
	size := int(binary.BigEndian.Uint32(f.head[4:]) & 0xffffff)
	if control := f.head[0]&0x80 != 0; !control {
		f.rest = size
		f.cut()
		return nil
	}
	if size > maxControl {
		return fmt.Errorf("a SPDY control frame of %d bytes exceeds the maximum of %d", size, maxControl)
	}
	f.out = f.head[:]
	f.body = size
	return nil
}

// cut splits a part off a data frame. Only the last part keeps the flags, which may mark the end of
// the stream.
func (f *framed) cut() {
	f.body = min(f.rest, maxData)
	f.rest -= f.body
	head := f.head
	binary.BigEndian.PutUint32(head[4:], uint32(f.body))
	if f.rest == 0 {
		head[4] = f.head[4]
	}
	f.out = head[:]
}

// framing makes Hijack return connections whose frames are split.
type framing struct{ http.ResponseWriter }

// Hijack implements http.Hijacker.
func (w framing) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	f := &framed{Conn: conn, from: rw.Reader}
	return f, bufio.NewReadWriter(bufio.NewReader(f), rw.Writer), nil
}
