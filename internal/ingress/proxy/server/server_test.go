package server

import (
	"fmt"
	"net/http"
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

// fakeConn has open requests.
type fakeConn struct {
	owner   streamOwner
	open    int
	evicted bool
}

func (c *fakeConn) evict() { c.evicted = true }

// openStreams opens a connection of a client, and returns it with as many of count requests as were admitted.
func openStreams(s *streams, peer string, count int) *fakeConn {
	c := &fakeConn{}
	c.owner = streamOwner{clientOf(&http.Request{RemoteAddr: peer}), c}
	for c.open < count && s.acquire(c.owner) {
		c.open++
	}
	return c
}

func TestOneClientCannotTakeAllStreams(t *testing.T) {
	var s streams
	greedy := openStreams(&s, "[2001:db8::1]:1", maxAllStreams)
	neighbour := openStreams(&s, "[2001:db8::2]:1", 1)
	other := openStreams(&s, "192.0.2.1:1", 128)
	if greedy.open != maxClientStreams || neighbour.open != 1 || other.open != 128 || greedy.evicted {
		t.Errorf("got %d, %d and %d streams; evicted: %v", greedy.open, neighbour.open, other.open, greedy.evicted)
	}
}

// The pods of a node share a /64, and so do all addresses that one machine can take.
func TestFullNetworkLocksNeitherNeighboursNorOthersOut(t *testing.T) {
	var s streams
	other := openStreams(&s, "192.0.2.1:1", 100)
	for i := 0; s.total < maxStreams; i++ {
		openStreams(&s, fmt.Sprintf("[2001:db8::1:%x]:1", i), 4)
	}
	neighbour := openStreams(&s, "[2001:db8::2]:1", 3)
	openStreams(&s, "[2001:db8::3]:1", 128)
	if neighbour.open != 3 || neighbour.evicted || other.evicted {
		t.Errorf("the neighbour has %d streams, want 3; evicted: neighbour %v, other network %v",
			neighbour.open, neighbour.evicted, other.evicted)
	}
}

func TestRequestsThatNeverEndLockNobodyOut(t *testing.T) {
	var s streams
	const each = 16
	conns := []*fakeConn{openStreams(&s, "10.244.9.9:1", 3*each), openStreams(&s, "10.244.9.9:2", each)}
	for i := 0; s.total < maxStreams; i++ {
		conns = append(conns, openStreams(&s, fmt.Sprintf("10.244.0.%d:1", i), each))
	}
	if largest := openStreams(&s, "10.244.9.9:3", 1); largest.open > 0 {
		t.Error("the client with the most requests gets another")
	}
	newcomer := openStreams(&s, "192.0.2.1:1", 3*each)
	if newcomer.open != 3*each {
		t.Errorf("a new client gets %d requests, want %d", newcomer.open, 3*each)
	}
	for i, c := range append(conns, newcomer) {
		if c.evicted != (i == 0) {
			t.Errorf("connection %d is evicted: %v; want only the first", i, c.evicted)
		}
		for range c.open {
			s.release(c.owner)
		}
	}
	for _, c := range append(conns, newcomer) {
		if load := s.clients.Of(c.owner.client); load.Network != 0 || load.Address != 0 {
			t.Errorf("%s still has the load %+v", c.owner.client, load)
		}
	}
	if s.all != 0 || s.total != 0 || len(s.conns) > 0 {
		t.Errorf("%d and %d requests of %d connections remain", s.all, s.total, len(s.conns))
	}
}

func TestRequestsOfEvictedConnectionsAreLimited(t *testing.T) {
	var s streams
	for i := range 2 * maxAllStreams {
		openStreams(&s, fmt.Sprintf("10.0.%d.%d:1", i/256, i%256), 1)
	}
	if s.all != maxAllStreams || !s.isBlocked() {
		t.Errorf("%d requests are open, want %d", s.all, maxAllStreams)
	}
}
