package svcproxy

import (
	"fmt"
	"net"
	"testing"

	"github.com/wherry-project/wherry/internal/network"
)

func TestHealthPortsShareALimitOfConnections(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	h := healthPorts{netNS: r.nodes[0]}
	h.apply([]HealthCheck{{Port: 30001}, {Port: 30002}, {Port: 30003}}, true)
	defer h.apply(nil, true)
	answers := func(c net.Conn) bool {
		if _, err := fmt.Fprint(c, "HEAD / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			return false
		}
		_, err := c.Read(make([]byte, 1000))
		return err == nil
	}
	var all []net.Conn
	for i := range 3 * maxHealthConnections {
		c, err := dial(r.nodes[0], "tcp", fmt.Sprint("127.0.0.1:", 30001+i%3))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if answers(c) {
			all = append(all, c)
		}
	}
	open := 0
	for _, c := range all {
		if answers(c) {
			open++
		}
	}
	if len(all) == 0 || open > maxAllHealthConnections {
		t.Errorf("%d of %d connections stay open, want at most %d", open, len(all), maxAllHealthConnections)
	}
}
