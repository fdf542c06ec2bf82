package server

import (
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// replay is a connection that delivers its bytes in reads of at most size bytes.
type replay struct {
	net.Conn
	bytes.Buffer
	size int
}

func (r *replay) Read(p []byte) (int, error)  { return r.Buffer.Read(p[:min(len(p), r.size)]) }
func (r *replay) Write(p []byte) (int, error) { return r.Buffer.Write(p) }

func TestCostlyHeadersOverHTTP2AreRefused(t *testing.T) {
	many := func(n int, name string, size int) []hpack.HeaderField {
		return slices.Repeat([]hpack.HeaderField{{Name: name, Value: strings.Repeat("x", size)}}, n)
	}
	for _, tt := range []struct {
		name    string
		fields  []hpack.HeaderField
		refused bool
	}{
		{"a large cookie", many(1, "cookie", 30<<10), false},
		{"as many fields as allowed", many(maxFields, "cookie", 10), false},
		{"one field more", many(maxFields+1, "cookie", 10), true},
		{"a short Trailer", many(1, "trailer", maxAnnounced), false},
		{"a long Trailer", many(1, "trailer", maxAnnounced+1), true},
		{"a Trailer that is repeated from the table", many(2, "trailer", maxAnnounced), true},
	} {
		for _, size := range []int{1, 7, 1 << 20} {
			socket := &replay{size: size}
			socket.WriteString(clientPreface)
			var block bytes.Buffer
			encoder := hpack.NewEncoder(&block)
			framer := http2.NewFramer(socket, nil)
			for _, stream := range []uint32{1, 3, 5} {
				for _, field := range tt.fields {
					encoder.WriteField(field)
				}
				framer.WriteHeaders(http2.HeadersFrameParam{
					StreamID:      stream,
					BlockFragment: block.Next(block.Len() / 2),
					PadLength:     uint8(stream - 1),
					Priority:      http2.PriorityParam{Weight: uint8(stream % 3)},
				})
				framer.WriteContinuation(stream, false, block.Next(block.Len()))
				framer.WriteContinuation(stream, true, nil)
				framer.WriteData(stream, true, bytes.Repeat([]byte{0xff}, 20))
			}
			c := &conn{Conn: socket, socket: socket, server: new(Server)}
			_, err := io.ReadAll(c)
			if isRefused := errors.Is(err, errCostlyFields); isRefused != tt.refused || err != nil && !isRefused {
				t.Errorf("%s, in reads of %d bytes: got %v, want a refusal: %t", tt.name, size, err, tt.refused)
			}
		}
	}
}

func TestExcessivePaddingEndsTheConnection(t *testing.T) {
	socket := &replay{size: 1}
	socket.WriteString(clientPreface)
	http2.NewFramer(socket, nil).WriteRawFrame(http2.FrameHeaders, http2.FlagHeadersPadded, 1, []byte{2, 0})
	if _, err := io.ReadAll(&conn{Conn: socket, socket: socket, server: new(Server)}); !errors.Is(err, errPadding) {
		t.Errorf("got %v, want %v", err, errPadding)
	}
}
