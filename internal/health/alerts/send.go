package alerts

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/report"
)

// refusal is the error of a receiver that has read a message, and would not take the same message later either.
type refusal struct{ error }

// send delivers a message. Its error names at most the receiver's host, since the rest of the URL is secret.
func (s Sender) send(ctx context.Context, secret *corev1.Secret, m *message) error {
	r, err := report.ParseReceiver(secret.Labels[report.ReceiverLabel], string(secret.Data[report.URLKey]))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, SendTimeout)
	defer cancel()
	submit := s.post
	if r.Type == report.Email {
		submit = s.mail
	}
	err = submit(ctx, r, m)
	// A tenant can choose a text that a spam filter or a limit on the size refuses. Every later message would have that text too.
	if _, refused := errors.AsType[refusal](err); refused && len(m.waiting) > 0 {
		err = submit(ctx, r, m.withoutDetails())
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("%s does not answer within %v", r.URL.Host, SendTimeout)
	default:
		return errors.New(strings.ToValidUTF8(fmt.Sprintf("%.300s", err), "?"))
	}
}

// post sends a message by HTTP. It uses no http.Client, whose errors quote the URL, and follows no redirect.
func (s Sender) post(ctx context.Context, r report.Receiver, m *message) error {
	request, err := newRequest(ctx, r, m)
	if err != nil {
		return errors.New("the request cannot be built")
	}
	if user := r.URL.User; user != nil {
		password, _ := user.Password()
		request.SetBasicAuth(user.Username(), password)
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: s.Dial, DisableKeepAlives: true, MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
	}
	resp, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusMultipleChoices {
		return nil
	}
	err = fmt.Errorf("%s answers %d %s", r.URL.Host, resp.StatusCode, http.StatusText(resp.StatusCode))
	if isTemporary(resp.StatusCode) {
		return err
	}
	return refusal{err}
}

// isTemporary reports whether an HTTP status says that a receiver is busy or down. 500 does not, since a text can cause it.
func isTemporary(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests || status >= http.StatusBadGateway
}

// newRequest returns the request in the format of a receiver's type.
func newRequest(ctx context.Context, r report.Receiver, m *message) (*http.Request, error) {
	address := r.URL.String()
	switch r.Type {
	case report.Heartbeat:
		return http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	case report.Ntfy:
		return ntfyRequest(ctx, address, m)
	case report.Slack:
		escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
		return jsonRequest(ctx, address, map[string]any{"text": escape.Replace(codeBlock(m))})
	case report.Discord:
		return jsonRequest(ctx, address, map[string]any{
			"content":          codeBlock(m),
			"allowed_mentions": map[string]any{"parse": []string{}},
		})
	default:
		return jsonRequest(ctx, address, newWebhookBody(m))
	}
}

// webhookBody is a message with the fields that Gotify reads.
type webhookBody struct {
	*message
	Message  string `json:"message"`
	Priority int    `json:"priority"`
}

func newWebhookBody(m *message) webhookBody {
	const normal, high = 5, 8 // on Gotify's scale, where 8 makes a phone vibrate
	body := webhookBody{message: m, Message: m.Text, Priority: normal}
	if m.urgent {
		body.Priority = high
	}
	return body
}

// codeBlock returns a message as a block of code in Markdown. Users choose parts of the text, and in such a
// block they can neither mention anybody nor disguise a link.
func codeBlock(m *message) string {
	return "```\n" + strings.ReplaceAll(m.Title+"\n\n"+m.Text, "`", "'") + "\n```"
}

func ntfyRequest(ctx context.Context, address string, m *message) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, strings.NewReader(m.Text))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Title", mime.BEncoding.Encode("UTF-8", m.Title))
	if m.urgent {
		request.Header.Set("Priority", "high")
	}
	return request, nil
}

func jsonRequest(ctx context.Context, address string, value any) (*http.Request, error) {
	body, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	return request, nil
}
