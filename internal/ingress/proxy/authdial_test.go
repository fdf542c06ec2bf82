package proxy

import (
	"context"
	"net"
	"net/netip"
	"testing"
)

func TestAuthServerWithoutDNSRecord(t *testing.T) {
	ctx := context.WithValue(t.Context(), reachKey{}, reach{service: []netip.Addr{netip.MustParseAddr("10.244.0.5")}})
	dial := func(to string) (net.Conn, error) {
		if to != "10.244.0.5:9091" {
			return nil, &net.OpError{Err: &net.DNSError{IsNotFound: true}}
		}
		return &net.TCPConn{}, nil
	}
	for host, want := range map[string]bool{"auth.lan.svc.cluster.local.": true, "auth.lan.svc": true, "auth.lan": false} {
		if _, err := dialAuthServer(ctx, host+":9091", dial); (err == nil) != want {
			t.Errorf("%s: got the error %v; want a connection: %v", host, err, want)
		}
	}
}
