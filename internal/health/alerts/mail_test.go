package alerts

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
	"net/http/httptest"
	"net/netip"
	"net/textproto"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/report"
)

func TestGreeting(t *testing.T) {
	tests := []struct{ name, hostname, local, want string }{
		{"a qualified name", "c1.example.com", "192.0.2.1:999", "c1.example.com"},
		{"a short name", "c1", "192.0.2.1:999", "[192.0.2.1]"},
		{"the default of some installers", "localhost.localdomain", "192.0.2.1:999", "[192.0.2.1]"},
		{"IPv6", "c1", "[2001:db8::1]:999", "[IPv6:2001:db8::1]"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			local := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(tt.local))
			if got := greeting(tt.hostname, local); got != tt.want {
				t.Errorf("greeting(%q, %v) = %q, want %q", tt.hostname, local, got, tt.want)
			}
		})
	}
}

// relay accepts one connection on the loopback interface. It returns its address, and a function that waits for
// the end of the connection and returns what the client has sent.
func relay(t *testing.T, config *tls.Config, implicitTLS bool) (address string, received func() string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var text string
	var serving sync.WaitGroup
	serving.Go(func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		reply := "220 ready"
		if !implicitTLS {
			text = offerSTARTTLS(textproto.NewConn(conn))
			reply = ""
		}
		text += string(receiveMail(textproto.NewConn(tls.Server(conn, config)), reply))
	})
	return l.Addr().String(), func() string {
		l.Close()
		serving.Wait()
		return text
	}
}

// offerSTARTTLS leads a client to the handshake, and returns what it has sent.
func offerSTARTTLS(c *textproto.Conn) string {
	_ = c.PrintfLine("220 ready")
	hello, _ := c.ReadLine()
	_ = c.PrintfLine("250-relay\r\n250 STARTTLS")
	command, _ := c.ReadLine()
	_ = c.PrintfLine("220 go on")
	return hello + "\n" + command + "\n"
}

func TestRelayWithSelfSignedCertificate(t *testing.T) {
	donor := httptest.NewTLSServer(nil) // has such a certificate
	donor.Close()
	config := &tls.Config{Certificates: donor.TLS.Certificates}
	right := fmt.Sprintf("&fingerprint=%x", sha256.Sum256(donor.Certificate().Raw))
	wrong := fmt.Sprintf("&fingerprint=%x", sha256.Sum256(nil))
	tests := []struct{ name, scheme, parameter, wantErr string }{
		{"STARTTLS with the fingerprint", "smtp", right, ""},
		{"TLS with the fingerprint", "smtps", right, ""},
		{"STARTTLS without a fingerprint", "smtp", "", right},
		{"TLS without a fingerprint", "smtps", "", right},
		{"another fingerprint", "smtp", wrong, "has changed"},
		{"no hash", "smtp", "&fingerprint=", "must be the SHA-256 hash"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			address, received := relay(t, config, tt.scheme == "smtps")
			url := tt.scheme + "://" + address + "?to=a@example.com" + tt.parameter
			secret := &corev1.Secret{Data: map[string][]byte{report.URLKey: []byte(url)}}

			err := Sender{Dial: new(net.Dialer).DialContext}.send(t.Context(), secret, &message{Text: "the news"})

			text := received()
			delivered := strings.Contains(text, "the news")
			if delivered != (tt.wantErr == "") || delivered != (err == nil) || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
				t.Errorf("sending to %s: %v, want the error %q. The relay has got:\n%s", url, err, tt.wantErr, text)
			}
			if strings.Contains(text, "EHLO localhost") {
				t.Errorf("the client greets as localhost:\n%s", text)
			}
		})
	}
}
