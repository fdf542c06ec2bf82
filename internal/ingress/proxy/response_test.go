package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

// singleUseHTTP2 starts an endpoint that answers the first request of a connection with the statuses, and allows no further streams.
func (b *bed) singleUseHTTP2(open *atomic.Int32, statuses ...string) string {
	const (
		headersType = 1
		endStream   = 1
		noStreams   = "\x00\x00\x06\x04\x00\x00\x00\x00\x00" + "\x00\x03\x00\x00\x00\x00" // SETTINGS_MAX_CONCURRENT_STREAMS
		statusFrame = "\x00\x00\x05\x01\x04\x00\x00\x00\x01" + "\x08\x03"                 // three digits follow
	)
	reply := []byte(noStreams)
	for i, status := range statuses {
		frame := []byte(statusFrame + status)
		if i == len(statuses)-1 {
			frame[4] |= endStream
		}
		reply = append(reply, frame...)
	}
	serve := func(conn net.Conn) {
		open.Add(1)
		defer open.Add(-1)
		defer conn.Close()
		io.CopyN(io.Discard, conn, 24) // the preface
		for header := make([]byte, 9); ; {
			if _, err := io.ReadFull(conn, header); err != nil {
				return
			}
			io.CopyN(io.Discard, conn, int64(header[1])<<8|int64(header[2]))
			if header[3] == headersType {
				conn.Write(reply)
			}
		}
	}
	l := b.net.listen(b.t)
	b.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serve(conn)
		}
	}()
	return l.Addr().String()
}

func TestInformationalResponsesAreDropped(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		address := b.singleUseHTTP2(new(atomic.Int32), "103", "101", "200")
		b.apply(&routing.Route{Protocol: routing.GRPC, Target: b.backend("web", address)})
		equal(t, "first status", b.open(b.plain).ask(getRoot).result(), "200")
	})
}

func TestInvalidStatusIsABadGateway(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		address := b.singleUseHTTP2(new(atomic.Int32), "099")
		b.apply(&routing.Route{Protocol: routing.GRPC, Target: b.backend("web", address)})
		equal(t, "status", b.open(b.plain).ask(getRoot).result()[:3], "502")
	})
}

func TestFieldsOfAResponseAreLimited(t *testing.T) {
	for _, tc := range []struct {
		fields int
		want   string
	}{
		{maxResponseFields / 2, "204"},
		{maxResponseFields + 1, "502"},
	} {
		withFakeClock(t, func(t *testing.T, b *bed) {
			address := b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
				for i := range tc.fields {
					w.Header().Set(fmt.Sprint("F", i), "")
				}
				w.WriteHeader(http.StatusNoContent)
			})
			b.apply(&routing.Route{Target: b.backend("web", address)})
			equal(t, fmt.Sprint(tc.fields, " fields"), b.open(b.plain).ask(getRoot).result()[:3], tc.want)
		})
	}
}
