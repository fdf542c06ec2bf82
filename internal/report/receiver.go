package report

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/mail"
	"net/url"
	"slices"
	"strings"
)

const (
	// ReceiverLabel makes a Secret in kube-system a receiver of alerts. Its value is the type.
	ReceiverLabel = "wherry.dev/alerts"
	// URLKey is the key of the receiver's URL in that Secret.
	URLKey = "url"
)

// The types of receivers.
const (
	Ntfy      = "ntfy"
	Slack     = "slack"
	Discord   = "discord"
	Webhook   = "webhook"
	Email     = "email"
	Heartbeat = "heartbeat"
)

// typesByScheme has the types of receivers that each scheme of a URL allows.
var typesByScheme = map[string][]string{
	"http":  {Ntfy, Slack, Discord, Webhook, Heartbeat},
	"https": {Ntfy, Slack, Discord, Webhook, Heartbeat},
	"smtp":  {Email},
	"smtps": {Email},
}

// The errors do not quote the URL, which is secret.
var (
	errURL = errors.New("the URL must be https://HOST/PATH, " +
		"or smtp://USER:PASSWORD@HOST?to=ADDRESS with special characters as %XX")
	errType = errors.New("the type must be ntfy, slack, discord, webhook or heartbeat for an HTTP URL, " +
		"and email for an SMTP URL")
	errRecipients  = errors.New("the URL must end with ?to=ADDRESS")
	errFingerprint = errors.New("the fingerprint must be the SHA-256 hash of a certificate, in hexadecimal")
)

// Receiver is where alerts go.
type Receiver struct {
	Type string
	URL  *url.URL
	// From and To are the addresses of an e-mail.
	From string
	To   []string
	// Hello is the name with which the sender greets the mail server, or "" for the default.
	Hello string
	// Fingerprint is the SHA-256 hash of the only certificate that the mail server may have, or nil.
	Fingerprint []byte
}

// ParseReceiver checks a receiver. If kind is empty, the URL decides. The errors do not quote the URL.
func ParseReceiver(kind, address string) (Receiver, error) {
	u, err := url.Parse(strings.TrimSpace(address))
	if err != nil || u.Hostname() == "" || typesByScheme[u.Scheme] == nil {
		return Receiver{}, errURL
	}
	if kind == "" {
		kind = guessType(u)
	}
	if !slices.Contains(typesByScheme[u.Scheme], kind) {
		return Receiver{}, errType
	}
	if kind == Email {
		return mailReceiver(u)
	}
	return Receiver{Type: kind, URL: u}, nil
}

func guessType(u *url.URL) string {
	if slices.Contains(typesByScheme[u.Scheme], Email) {
		return Email
	}
	for _, service := range []string{Discord, Slack, Ntfy} {
		if strings.Contains(u.Hostname(), service) {
			return service
		}
	}
	return Webhook
}

// mailReceiver reads the addresses from the query. The sender is the first valid address among the parameter
// from, the user name, and the first recipient.
func mailReceiver(u *url.URL) (Receiver, error) {
	// A plus is common in addresses, and must not become a space. A malformed parameter counts as missing.
	query, _ := url.ParseQuery(strings.ReplaceAll(u.RawQuery, "+", "%2B"))
	recipients, err := mail.ParseAddressList(strings.Join(query["to"], ","))
	if err != nil || len(recipients) == 0 {
		return Receiver{}, errRecipients
	}
	r := Receiver{Type: Email, URL: u, Hello: query.Get("helo")}
	if query.Has("fingerprint") {
		r.Fingerprint, err = hex.DecodeString(strings.ReplaceAll(query.Get("fingerprint"), ":", ""))
		if err != nil || len(r.Fingerprint) != sha256.Size {
			return Receiver{}, errFingerprint
		}
	}
	for _, a := range recipients {
		r.To = append(r.To, a.Address)
	}
	for _, candidate := range []string{query.Get("from"), u.User.Username(), r.To[0]} {
		if a, err := mail.ParseAddress(candidate); err == nil {
			r.From = a.Address
			break
		}
	}
	return r, nil
}
