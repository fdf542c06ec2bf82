package server

import (
	"errors"

	"golang.org/x/net/http2/hpack"
)

// From RFC 9113.
const (
	flagEndHeaders = 0x4
	flagPadded     = 0x8
	flagPriority   = 0x20
	prioritySize   = 5
	hpackTable     = 4 << 10
)

// maxFields limits the fields of an HTTP/2 request. It leaves room for a browser's 180 cookies, each of which is a field.
const maxFields = 256

var (
	errCostlyFields = errors.New("the request has too many header fields, or announces too many trailers")
	errPadding      = errors.New("the padding of a frame exceeds its length")
)

// fields decodes the headers of HTTP/2 requests before net/http does, to refuse those that would take much memory. net/http parses
// a frame in one step, so thousands of connections could pass the heap guard before any of them has allocated. The size of a frame
// says little: one byte can stand for a field of 4 KiB.
type fields struct {
	decoder *hpack.Decoder // nil before the first request
	err     error          // ends the connection

	// Of the present block.
	count     int
	announced int // the bytes of the headers Trailer

	padding int // of the present frame
}

// scan is a payloadFunc.
func (f *fields) scan(of frameHeader, offset int, part []byte) {
	isBlock := of.kind == frameHeaders || of.kind == frameContinuation
	if !isBlock || f.err != nil {
		return
	}
	if f.decoder == nil {
		f.decoder = hpack.NewDecoder(hpackTable, f.add)
		f.decoder.SetMaxStringLength(2 * maxHeaderBytes) // net/http allows less
	}
	fragment, err := f.fragment(of, offset, part)
	if err == nil {
		_, err = f.decoder.Write(fragment)
	}
	endsBlock := of.flags&flagEndHeaders != 0 && offset+len(part) == of.length
	switch {
	case err != nil:
		f.err = err
	case f.count > maxFields || f.announced > maxAnnounced:
		f.err = errCostlyFields
	case endsBlock:
		f.err = f.decoder.Close()
		f.count = 0
		f.announced = 0
	}
}

// fragment returns a part of a payload without the frame's priority and padding.
func (f *fields) fragment(of frameHeader, offset int, part []byte) ([]byte, error) {
	if of.kind != frameHeaders {
		return part, nil
	}
	start := 0
	end := of.length
	if of.flags&flagPadded != 0 {
		if offset == 0 && len(part) == 0 {
			return nil, nil
		}
		if offset == 0 {
			f.padding = int(part[0])
		}
		start++
		end -= f.padding
	}
	if of.flags&flagPriority != 0 {
		start += prioritySize
	}
	if start > end { // net/http would skip the block's continuations and go on, so the two decoders would have different tables
		return nil, errPadding
	}
	from := max(start-offset, 0)
	to := min(end-offset, len(part))
	if from >= to {
		return nil, nil
	}
	return part[from:to], nil
}

func (f *fields) add(field hpack.HeaderField) {
	f.count++
	if field.Name == "trailer" { // net/http refuses names in upper case
		f.announced += len(field.Value)
	}
}
