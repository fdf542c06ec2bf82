package pki

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/testkit/cost"
)

func TestCostlyClientChainsAreRefused(t *testing.T) {
	config := member(t, authority(t), "c1").ServerConfig()
	config.SessionTicketsDisabled = true
	for _, tt := range []struct {
		name                   string
		dnsNames, uris, copies int
		want                   error
	}{
		{"a thousand names", 1000, 1, 1, nil},
		{"many elements", 0, 20000, 1, certparse.ErrUnsupported},
		{"many elements in all", 1000, 0, 5, certparse.ErrUnsupported},
		{"many bytes", 0, 100000, 1, certparse.ErrUnsupported},
	} {
		shown := cost.ManyNames(tt.dnsNames, tt.uris)
		shown.Certificate = slices.Repeat(shown.Certificate, tt.copies)
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			client := &tls.Config{InsecureSkipVerify: true, MaxVersion: version, Certificates: []tls.Certificate{shown}}
			if err := serverHandshake(t, config, client); !errors.Is(err, tt.want) {
				t.Errorf("%s, %s: got %v, want %v", tt.name, tls.VersionName(version), err, tt.want)
			}
		}
	}
}

// serverHandshake returns the server's result of a handshake.
func serverHandshake(t *testing.T, server, client *tls.Config) error {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialed.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- tls.Client(dialed, client).HandshakeContext(t.Context()) }()
	err = tls.Server(accepted, server).HandshakeContext(t.Context())
	accepted.Close()
	<-done
	return err
}
