package alerts

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/netip"
	"net/smtp"
	"net/textproto"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/report"
)

// The ports for submitting mail (RFC 8314).
const (
	implicitTLSPort = "465"
	startTLSPort    = "587"
)

// permanentFailure is the lowest reply code after which a client must not repeat a message (RFC 5321, 4.2.1).
const permanentFailure = 500

// mail sends a message by SMTP. The connection ends with ctx.
func (s Sender) mail(ctx context.Context, r report.Receiver, m *message) error {
	c, err := s.connectSMTP(ctx, r)
	if err != nil {
		return err
	}
	if err := c.Mail(r.From); err != nil {
		return err
	}
	for _, to := range r.To {
		if err := c.Rcpt(to); err != nil {
			return err
		}
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if err := writeMail(w, r, m); err != nil {
		return err
	}
	err = w.Close()
	if reply, replied := errors.AsType[*textproto.Error](err); replied && reply.Code >= permanentFailure {
		return refusal{err}
	}
	if err != nil {
		return err
	}
	_ = c.Quit() // the server has accepted the message
	return nil
}

func writeMail(w io.Writer, r report.Receiver, m *message) error {
	header := []string{
		"From: Wherry <" + r.From + ">",
		"To: " + strings.Join(r.To, ", "),
		"Subject: " + mime.QEncoding.Encode("utf-8", m.Title),
		"Date: " + time.Now().Format(time.RFC1123Z),
		"Message-ID: <" + rand.Text() + "@wherry>",
		"MIME-Version: 1.0",
		"Content-Type: text/plain; charset=utf-8",
		"Content-Transfer-Encoding: quoted-printable",
	}
	if _, err := io.WriteString(w, strings.Join(header, "\n")+"\n\n"); err != nil {
		return err
	}
	body := quotedprintable.NewWriter(w)
	if _, err := io.WriteString(body, m.Text); err != nil {
		return err
	}
	return body.Close()
}

// connectSMTP uses TLS if the server offers it, and logs in if the URL has a password.
func (s Sender) connectSMTP(ctx context.Context, r report.Receiver) (*smtp.Client, error) {
	u := r.URL
	implicitTLS := u.Scheme == "smtps" || u.Port() == implicitTLSPort
	defaultPort := startTLSPort
	if implicitTLS {
		defaultPort = implicitTLSPort
	}
	raw, err := s.Dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort)))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { raw.Close() })

	config := mailTLS(r)
	conn := raw
	if implicitTLS {
		conn = tls.Client(raw, config)
	}
	c, err := smtp.NewClient(conn, u.Hostname())
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		const advice = "use smtp://, which upgrades the connection by STARTTLS"
		return nil, fmt.Errorf("%s does not begin with TLS: %s", u.Host, advice)
	}
	if err != nil {
		return nil, explainCertificate(err)
	}
	hostname, _ := os.Hostname() // without it, the address serves
	if err := c.Hello(cmp.Or(r.Hello, greeting(hostname, raw.LocalAddr()))); err != nil {
		return nil, err
	}
	if offered, _ := c.Extension("STARTTLS"); offered && !implicitTLS {
		if err := c.StartTLS(config); err != nil {
			return nil, explainCertificate(err)
		}
	}
	if password, ok := u.User.Password(); ok {
		if err := c.Auth(&login{u.User.Username(), password}); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// greeting returns the name by which a client introduces itself (RFC 5321, 4.1.4): a fully qualified host name,
// or else its address. Relays refuse names such as localhost.
func greeting(hostname string, local net.Addr) string {
	if strings.Contains(hostname, ".") && !strings.HasPrefix(hostname, "localhost.") {
		return hostname
	}
	address, err := netip.ParseAddrPort(local.String())
	if err != nil {
		return "wherry.invalid"
	}
	ip := address.Addr().Unmap().WithZone("")
	if ip.Is6() {
		return "[IPv6:" + ip.String() + "]"
	}
	return "[" + ip.String() + "]"
}

// mailTLS trusts the certificate with the receiver's fingerprint or, without a fingerprint, the machine's CAs.
func mailTLS(r report.Receiver) *tls.Config {
	config := &tls.Config{ServerName: r.URL.Hostname(), MinVersion: tls.VersionTLS12, VerifyPeerCertificate: certparse.CheckChain}
	if r.Fingerprint == nil {
		return config
	}
	config.InsecureSkipVerify = true // VerifyConnection replaces the check
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if got := sha256.Sum256(state.PeerCertificates[0].Raw); !bytes.Equal(got[:], r.Fingerprint) {
			return fmt.Errorf("the certificate of %s has changed: its fingerprint is now %x", r.URL.Host, got)
		}
		return nil
	}
	return config
}

// explainCertificate adds to the error about an untrusted certificate how to trust it.
func explainCertificate(err error) error {
	refused, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || len(refused.UnverifiedCertificates) == 0 {
		return err
	}
	fingerprint := sha256.Sum256(refused.UnverifiedCertificates[0].Raw)
	return fmt.Errorf("the relay's certificate is not trusted; if it is your own, add &fingerprint=%x to the URL: %w",
		fingerprint, refused.Err)
}

// login is the user and the password, as far as they have not been sent. It uses the mechanism PLAIN
// (RFC 4616), or LOGIN for servers that have no PLAIN, such as Microsoft's.
type login []string

// Start implements smtp.Auth.
func (l *login) Start(server *smtp.ServerInfo) (mechanism string, response []byte, err error) {
	if !server.TLS {
		const advice = "use port 587 or 465, or no credentials"
		return "", nil, fmt.Errorf("%s offers no TLS, so the password was not sent: %s", server.Name, advice)
	}
	if slices.Contains(server.Auth, "LOGIN") && !slices.Contains(server.Auth, "PLAIN") {
		return "LOGIN", nil, nil
	}
	response = []byte("\x00" + strings.Join(*l, "\x00"))
	*l = nil
	return "PLAIN", response, nil
}

// Next implements smtp.Auth.
func (l *login) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(*l) == 0 {
		return nil, errors.New("the server asks for more than a user and a password")
	}
	response := []byte((*l)[0])
	*l = (*l)[1:]
	return response, nil
}
