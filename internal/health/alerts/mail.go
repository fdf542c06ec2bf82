package alerts

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/smtp"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api/report"
)

// mail sends a message by SMTP. The connection ends with ctx.
func (s Sender) mail(ctx context.Context, r report.Receiver, m *message) error {
	c, err := s.connectSMTP(ctx, r.URL)
	if err == nil {
		err = c.Mail(r.From)
	}
	for i := 0; i < len(r.To) && err == nil; i++ {
		err = c.Rcpt(r.To[i])
	}
	if err != nil {
		return err
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "From: Wherry <%s>\nTo: %s\nSubject: %s\nDate: %s\nMessage-ID: <%s@wherry>\nMIME-Version: 1.0\n"+
		"Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: quoted-printable\n\n",
		r.From, strings.Join(r.To, ", "), mime.QEncoding.Encode("utf-8", m.Title), time.Now().Format(time.RFC1123Z), rand.Text())
	text := quotedprintable.NewWriter(w)
	_, err = io.WriteString(text, m.Text)
	if err = cmp.Or(err, text.Close(), w.Close()); err == nil {
		_ = c.Quit() // the server has accepted the message
	}
	return err
}

// connectSMTP uses TLS if the server offers it, and logs in if the URL has a password.
func (s Sender) connectSMTP(ctx context.Context, u *url.URL) (*smtp.Client, error) {
	const tlsPort = "465" // RFC 8314
	port := cmp.Or(u.Port(), map[string]string{"smtp": "587", "smtps": tlsPort}[u.Scheme])
	raw, err := s.Dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), port))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { raw.Close() })
	conn, secure := raw, &tls.Config{ServerName: u.Hostname(), MinVersion: tls.VersionTLS12}
	if u.Scheme == "smtps" || port == tlsPort {
		conn = tls.Client(raw, secure)
	}
	c, err := smtp.NewClient(conn, u.Hostname())
	if errors.As(err, new(tls.RecordHeaderError)) {
		return nil, fmt.Errorf("%s does not begin with TLS: use smtp://, which upgrades the connection by STARTTLS", u.Host)
	} else if err != nil {
		return nil, err
	}
	if offered, _ := c.Extension("STARTTLS"); offered && conn == raw {
		err = c.StartTLS(secure)
	}
	if password, has := u.User.Password(); has && err == nil {
		err = c.Auth(&login{u.User.Username(), password})
	}
	return c, err
}

// login is the user and the password, as far as they have not been sent. It uses the mechanism PLAIN (RFC 4616), or LOGIN for servers
// that have no PLAIN, such as Microsoft's.
type login []string

// Start implements smtp.Auth.
func (l *login) Start(server *smtp.ServerInfo) (mechanism string, response []byte, err error) {
	switch {
	case !server.TLS:
		return "", nil, fmt.Errorf("%s offers no TLS, so the password was not sent: use port 587 or 465, or no login", server.Name)
	case slices.Contains(server.Auth, "LOGIN") && !slices.Contains(server.Auth, "PLAIN"):
		return "LOGIN", nil, nil
	}
	response, *l = []byte("\x00"+strings.Join(*l, "\x00")), nil
	return "PLAIN", response, nil
}

// Next implements smtp.Auth.
func (l *login) Next(_ []byte, more bool) (response []byte, err error) {
	if more && len(*l) == 0 {
		err = errors.New("the server asks for more than a user and a password")
	} else if more {
		response, *l = []byte((*l)[0]), (*l)[1:]
	}
	return response, err
}
