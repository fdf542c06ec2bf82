package server

import (
	"bytes"
	"strconv"
)

// framing follows the HTTP/1 requests of a connection, to refuse three forms that net/http repairs before a handler can
// see them: Transfer-Encoding with Content-Length, Transfer-Encoding in HTTP/1.0, and folded header lines. A proxy in
// front of us may have found another end of such a request (RFC 9112, section 11.2). net/http refuses the other forms.
type framing struct {
	state   state
	partial []byte // the start of a line
	skip    uint64 // bytes of data before the next line

	// Of the current request.
	http10, chunked, hasLength bool
	length                     uint64
	announced                  int // the bytes of the headers Trailer
}

// maxAnnounced limits a request's headers Trailer, from which net/http makes a map of 25 times their size in one step.
const maxAnnounced = 1 << 10

type state int

const (
	requestLine state = iota
	headerLine
	chunkLine
	trailerLine
	preface // after the first line of HTTP/2
	opaque  // HTTP/2, or the protocol after an upgrade
	refused
)

func (f *framing) inBody() bool { return f.skip > 0 || f.state == chunkLine || f.state == trailerLine }

// scan takes the next bytes of the connection, and returns how many of them precede a refused line.
func (f *framing) scan(p []byte) int {
	for at := 0; at < len(p) && f.state != opaque; {
		if f.skip > 0 {
			n := min(f.skip, uint64(len(p)-at))
			f.skip -= n
			at += int(n)
			continue
		}
		line, _, complete := bytes.Cut(p[at:], []byte("\n"))
		size := len(line) + 1
		if !complete || len(f.partial) > 0 {
			f.partial = append(f.partial, line...)
			line = f.partial
		}
		if len(line) > 2*maxHeaderBytes {
			f.state = refused
		} else if complete {
			f.state = f.next(bytes.TrimSuffix(line, []byte("\r")))
			f.partial = nil
		}
		if f.state == refused {
			return at
		}
		at += size
	}
	return len(p)
}

// next returns the state after a line.
func (f *framing) next(line []byte) state {
	switch {
	case f.state == headerLine:
		return f.header(line)
	case f.state == chunkLine:
		return f.chunk(line)
	case f.state == preface && len(line) == 0:
		return opaque
	case f.state == preface: // net/http would go on with HTTP/1
		return refused
	case len(line) == 0:
		return requestLine
	case f.state == trailerLine:
		return trailerLine
	case string(line) == "PRI * HTTP/2.0":
		return preface
	}
	*f = framing{http10: bytes.HasSuffix(line, []byte(" HTTP/1.0"))}
	return headerLine
}

func (f *framing) header(line []byte) state {
	name, value, _ := bytes.Cut(line, []byte(":"))
	switch {
	case len(line) == 0 && f.chunked:
		return chunkLine
	case len(line) == 0:
		f.skip = f.length
		return requestLine
	case line[0] == ' ' || line[0] == '\t':
		return refused
	case bytes.EqualFold(name, []byte("Transfer-Encoding")):
		f.chunked = true
	case bytes.EqualFold(name, []byte("Content-Length")):
		var err error
		if f.length, err = strconv.ParseUint(string(bytes.TrimSpace(value)), 10, 63); err != nil {
			return refused
		}
		f.hasLength = true
	case bytes.EqualFold(name, []byte("Trailer")):
		f.announced += len(value)
		if f.announced > maxAnnounced {
			return refused
		}
	}
	// A proxy in front of us may end such a request elsewhere, and the rest would be a smuggled request.
	mustNotBeChunked := f.hasLength || f.http10
	if f.chunked && mustNotBeChunked {
		return refused
	}
	return headerLine
}

func (f *framing) chunk(line []byte) state {
	digits, _, _ := bytes.Cut(line, []byte(";"))
	size, err := strconv.ParseUint(string(bytes.TrimSpace(digits)), 16, 63)
	if err != nil {
		return refused
	}
	if size == 0 {
		return trailerLine
	}
	f.skip = size + uint64(len("\r\n"))
	return chunkLine
}
