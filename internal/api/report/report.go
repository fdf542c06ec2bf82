// Package report holds what the command line, the web page and the control plane share about problems: their wording, and the
// receivers of alerts.
package report

import (
	"cmp"
	"errors"
	"fmt"
	"net/mail"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/util/duration"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
)

// Name returns a subject as people write it, such as "deployment shop/web".
func Name(s *wherryv1.Subject) string {
	kind := strings.ToLower(strings.Replace(s.GetKind(), "PersistentVolumeClaim", "claim", 1))
	return strings.TrimSpace(kind + " " + strings.TrimPrefix(s.GetNamespace()+"/"+s.GetName(), "/"))
}

// Affected names the first consequences of a problem, or returns "".
func Affected(p *wherryv1.Problem) string {
	var names []string
	for _, s := range p.GetConsequences()[:min(len(p.GetConsequences()), 3)] {
		names = append(names, Name(s))
	}
	if more := int(p.GetConsequenceCount()) - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

// Count returns a number with its noun.
func Count[N int | int32](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Age returns the time since a time in RFC 3339, or "" for any other text.
func Age(text string) string {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return ""
	}
	return duration.HumanDuration(max(time.Since(t), 0))
}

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

// Receiver is where alerts go.
type Receiver struct {
	Type string
	URL  *url.URL
	// From and To are the addresses of an e-mail.
	From string
	To   []string
}

// ParseReceiver checks a receiver. If kind is empty, the URL decides. The errors do not quote the URL, which is secret.
func ParseReceiver(kind, address string) (r Receiver, err error) {
	r.URL, err = url.Parse(strings.TrimSpace(address))
	if err != nil || r.URL.Hostname() == "" || !slices.Contains([]string{"http", "https", "smtp", "smtps"}, r.URL.Scheme) {
		return r, errors.New("the URL must be https://HOST/PATH, or smtp://USER:PASSWORD@HOST?to=ADDRESS with special characters as %XX")
	}
	isMail, guess := strings.HasPrefix(r.URL.Scheme, "smtp"), Webhook
	for _, service := range []string{Ntfy, Slack, Discord} {
		if strings.Contains(r.URL.Hostname(), service) {
			guess = service
		}
	}
	if r.Type = cmp.Or(kind, map[bool]string{true: Email}[isMail], guess); isMail != (r.Type == Email) ||
		!slices.Contains([]string{Ntfy, Slack, Discord, Webhook, Email, Heartbeat}, r.Type) {
		return r, errors.New("the type must be ntfy, slack, discord, webhook or heartbeat for an HTTP URL, and email for an SMTP URL")
	}
	if !isMail {
		return r, nil
	}
	query, _ := url.ParseQuery(strings.ReplaceAll(r.URL.RawQuery, "+", "%2B")) // what is malformed is missing below
	to, err := mail.ParseAddressList(strings.Join(query["to"], ","))
	if err != nil || len(to) == 0 {
		return r, errors.New("the URL must end with ?to=ADDRESS")
	}
	for _, a := range to {
		r.To = append(r.To, a.Address)
	}
	for _, from := range []string{r.To[0], r.URL.User.Username(), query.Get("from")} {
		if a, err := mail.ParseAddress(from); err == nil {
			r.From = a.Address
		}
	}
	return r, nil
}

// Ago is like Age for an event that may never have happened.
func Ago(text string) string {
	if text == "" {
		return "never"
	}
	return Age(text) + " ago"
}

// Sentence turns a cause into a sentence. A cause that begins with a host name keeps its case.
func Sentence(cause string) string {
	if word, _, _ := strings.Cut(cause, " "); word != "" && word[0] < utf8.RuneSelf && !strings.Contains(word, ".") {
		cause = strings.ToUpper(cause[:1]) + cause[1:]
	}
	return strings.TrimSuffix(cause, ".") + "."
}
