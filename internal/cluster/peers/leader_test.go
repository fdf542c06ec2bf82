package peers

import (
	"crypto/tls"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

func TestLeaderKeepsOneConnection(t *testing.T) {
	address := ""
	l := &Leader{
		Dialer:  Dialer{TLS: &tls.Config{MinVersion: tls.VersionTLS13}},
		Address: func() string { return address },
	}
	connect := func(leader string) *grpc.ClientConn {
		t.Helper()
		address = leader
		conn, err := l.Conn()
		if err != nil {
			t.Fatalf("Conn with the leader at %s: %v", leader, err)
		}
		return conn
	}
	if _, err := l.Conn(); err == nil {
		t.Error("Conn without a leader succeeded")
	}
	first := connect("127.0.0.1:1")
	if connect("127.0.0.1:1") != first {
		t.Error("the same leader got a second connection")
	}
	second := connect("127.0.0.2:1")
	if got, want := second.Target(), "passthrough:///127.0.0.2:1"; got != want {
		t.Errorf("after a change of the leader, the target is %s, want %s", got, want)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	for _, conn := range []*grpc.ClientConn{first, second} {
		if got := conn.GetState(); got != connectivity.Shutdown {
			t.Errorf("the connection to %s is %v, want it closed", conn.Target(), got)
		}
	}
}
