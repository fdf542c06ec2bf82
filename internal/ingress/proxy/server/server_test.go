package server

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestFramingDoesNotDependOnReads(t *testing.T) {
	good := strings.ReplaceAll("PUT / HTTP/1.1\nContent-Length: 004\n\n\n x\n"+
		"PUT / HTTP/1.1\nTransfer-Encoding: chunked\n\nA;b=c\n0\n\n 1234\n0\nContent-Length: 1\n\n"+
		"PUT / HTTP/1.1\nContent-Length: 1\n", "\n", "\r\n")
	const bad = "Transfer-Encoding: chunked\r\n"
	for size := 1; size <= len(good+bad); size++ {
		var f framing
		passed := 0
		for rest := good + bad + "\r\n"; rest != "" && f.state != refused; rest = rest[min(size, len(rest)):] {
			passed += f.scan([]byte(rest[:min(size, len(rest))]))
		}
		if f.state != refused || passed < len(good) || passed >= len(good+bad) {
			t.Fatalf("reads of %d bytes: state %d after %d bytes, want a refusal within the line at %d", size, f.state, passed, len(good))
		}
	}
}

func TestAnnouncedTrailersAreLimited(t *testing.T) {
	line := "Trailer: " + strings.Repeat("ab,", 200) + "\r\n"
	for lines, want := range map[int]state{1: headerLine, 2: refused} {
		var f framing
		f.scan([]byte("PUT / HTTP/1.1\r\n" + strings.Repeat(line, lines)))
		if f.state != want {
			t.Errorf("%d lines of 600 bytes: state %d, want %d", lines, f.state, want)
		}
	}
}

func TestOneClientCannotTakeAllStreams(t *testing.T) {
	var s Server
	// open nests requests until one is refused. It calls then while they are open.
	open := func(peer string, then func()) (n int) {
		r := &http.Request{ProtoMajor: 2, RemoteAddr: peer}
		var handler http.Handler
		handler = s.limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			n++
			if n > 2*maxStreams {
				return
			}
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, r)
			if w.Code == http.StatusServiceUnavailable {
				then()
			}
		}))
		handler.ServeHTTP(httptest.NewRecorder(), r)
		return n
	}
	var neighbour, other int
	greedy := open("[2001:db8::1]:1", func() {
		neighbour, other = open("[2001:db8::2]:1", func() {}), open("192.0.2.1:1", func() {})
	})
	if greedy != busyStreams || neighbour != 0 || other != fairStreams || s.streams.total+len(s.streams.clients) != 0 {
		t.Errorf("got %d, %d and %d streams, and %d remain", greedy, neighbour, other, s.streams.total)
	}
}

func TestSocketsLeaveStreamsToOthers(t *testing.T) {
	var got []int
	free := maxAllStreams
	for range 3 {
		var s streams
		for s.acquire(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(s.total >> 8), byte(s.total)}), 32), free) {
			free--
		}
		got = append(got, s.total)
	}
	if want := []int{4096, 2048, 1024}; !slices.Equal(got, want) {
		t.Errorf("three sockets got %v streams, want %v", got, want)
	}
}

func TestOneClientAtManySocketsLocksNobodyOut(t *testing.T) {
	sockets := make([]streams, 32)
	free := maxAllStreams
	for i := range sockets {
		for sockets[i].acquire(netip.MustParsePrefix("192.0.2.1/32"), free) {
			free--
		}
		if !sockets[0].acquire(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 32), free) {
			t.Fatalf("after one client has filled %d sockets, another client gets no stream", i+1)
		}
		free--
	}
}
