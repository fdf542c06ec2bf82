package server

import (
	"cmp"
	"encoding/binary"
	"sync"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// maxUnfinished leaves room for refusals while maxAllStreams requests are served.
const maxUnfinished = maxAllStreams + 2048

// From RFC 9113.
const (
	clientPreface     = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	frameData         = 0
	frameHeaders      = 1
	frameReset        = 3
	frameContinuation = 9
	flagEndStream     = 1
	codeProtocol      = 1
	headerSize        = 9
)

// frames follows the HTTP/2 frames of one direction.
type frames struct {
	header [headerSize + 4]byte // with the error code of a reset
	filled int                  // bytes of header
	skip   int                  // bytes before the next header
}

type frameHeader struct {
	length      int // of the payload
	kind, flags byte
	stream      uint32
}

// payloadFunc takes a part of a frame's payload. The part begins at offset, and may be empty.
type payloadFunc func(of frameHeader, offset int, part []byte)

// scan takes the next bytes. It calls begin for each frame that begins in them, and then payload, which may be nil.
func (f *frames) scan(p []byte, begin func(frameHeader), payload payloadFunc) {
	if f.skip > 0 {
		p = f.takePayload(p, payload)
	}
	for len(p) > 0 {
		n := copy(f.header[f.filled:f.wanted()], p)
		p = p[n:]
		f.filled += n
		if f.filled == f.wanted() {
			f.skip = headerSize + f.length() - f.filled
			f.filled = 0
			begin(f.present())
			p = f.takePayload(p, payload)
		}
	}
}

// takePayload returns what follows the payload of the present frame.
func (f *frames) takePayload(p []byte, payload payloadFunc) []byte {
	n := min(f.skip, len(p))
	if payload != nil {
		payload(f.present(), f.length()-f.skip, p[:n])
	}
	f.skip -= n
	return p[n:]
}

func (f *frames) present() frameHeader {
	return frameHeader{
		length: f.length(),
		kind:   f.header[3],
		flags:  f.header[4],
		stream: binary.BigEndian.Uint32(f.header[5:]) &^ (1 << 31),
	}
}

// wanted returns how many bytes of the present frame belong into header.
func (f *frames) wanted() int {
	if f.filled >= headerSize && f.header[3] == frameReset {
		return min(len(f.header), headerSize+f.length())
	}
	return headerSize
}

func (f *frames) length() int { return int(binary.BigEndian.Uint32(f.header[:]) >> 8) }

func (f *frames) errorCode() uint32 { return binary.BigEndian.Uint32(f.header[headerSize:]) }

// scanReceived notes the streams that the client opens and resets, and checks their headers.
func (c *conn) scanReceived(p []byte) {
	if !c.http2.Load() {
		n := min(len(p), len(clientPreface)-len(c.start))
		c.start += string(p[:n])
		if c.start != clientPreface {
			return
		}
		p = p[n:]
		c.http2.Store(true)
	}
	c.received.scan(p, func(frame frameHeader) {
		switch frame.kind {
		case frameReset:
			c.server.unfinished.noteReset(c, frame.stream)
		case frameHeaders:
			if excess := c.server.unfinished.add(c, frame.stream); excess != nil {
				_ = excess.socket.Close() // the connection's goroutine sees the error
			}
		}
	}, c.fields.scan)
}

// scanSent notes the streams that the server ends.
func (c *conn) scanSent(p []byte) {
	if !c.http2.Load() {
		return
	}
	c.sent.scan(p, func(frame frameHeader) {
		if frame.kind == frameHeaders {
			c.server.unfinished.confirmResets(c, frame.stream)
		}
		isLast := (frame.kind == frameData || frame.kind == frameHeaders) && frame.flags&flagEndStream != 0
		// After a protocol error, net/http may accept a request with the same number.
		isAborted := frame.kind == frameReset && c.sent.errorCode() != codeProtocol
		if isLast || isAborted {
			c.server.unfinished.finish(c, frame.stream)
		}
	}, nil)
}

// unfinished bounds the HTTP/2 requests whose responses have not been sent. Handlers cannot count them: net/http holds a request
// after its handler has returned, and also one that it has refused itself, for as long as the client does not read.
type unfinished struct {
	mu    sync.Mutex
	total int
	conns map[*conn]map[uint32]bool // false for a stream in conn.resets
}

// clientReset is a reset that net/http may have ignored, as it does after an error of the connection. Its stream counts until
// the server answers a later request.
type clientReset struct {
	stream  uint32
	highest uint32 // conn.highest at the time
}

// add registers a stream. Above the limit, it returns the connection to close: the fullest of the client with the most streams.
func (u *unfinished) add(c *conn, stream uint32) (excess *conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	c.highest = max(c.highest, stream)
	if _, counted := u.conns[c][stream]; c.dropped || counted {
		return nil
	}
	if u.conns == nil {
		u.conns = map[*conn]map[uint32]bool{}
	}
	if u.conns[c] == nil {
		u.conns[c] = map[uint32]bool{}
	}
	u.conns[c][stream] = true
	u.total++
	if u.total <= maxUnfinished {
		return nil
	}
	excess = u.fullestLocked()
	u.dropLocked(excess)
	return excess
}

func (u *unfinished) fullestLocked() (fullest *conn) {
	var clients connlimit.Tally
	for c, streams := range u.conns {
		clients.Add(connlimit.AddressOf(c.socket.RemoteAddr()), len(streams))
	}
	var most connlimit.Load
	for c, streams := range u.conns {
		load := clients.Of(connlimit.AddressOf(c.socket.RemoteAddr()))
		if cmp.Or(load.Compare(most), cmp.Compare(len(streams), len(u.conns[fullest]))) > 0 {
			most = load
			fullest = c
		}
	}
	return fullest
}

func (u *unfinished) count(c *conn) int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.conns[c])
}

func (u *unfinished) finish(c *conn, stream uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.conns[c][stream] {
		delete(u.conns[c], stream)
		u.total--
	}
}

func (u *unfinished) noteReset(c *conn, stream uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.conns[c][stream] {
		u.conns[c][stream] = false
		c.resets = append(c.resets, clientReset{stream: stream, highest: c.highest})
	}
}

// confirmResets unregisters the streams that the client had reset before it opened the answered stream.
func (u *unfinished) confirmResets(c *conn, answered uint32) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for len(c.resets) > 0 && c.resets[0].highest < answered {
		delete(u.conns[c], c.resets[0].stream)
		u.total--
		c.resets = c.resets[1:]
	}
}

// drop unregisters a connection for good.
func (u *unfinished) drop(c *conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.dropLocked(c)
}

func (u *unfinished) dropLocked(c *conn) {
	c.dropped = true
	c.resets = nil
	u.total -= len(u.conns[c])
	delete(u.conns, c)
}
