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

	"github.com/wherry-project/wherry/internal/api/report"
)

// maxText is the length of a text, in bytes, that all services accept together with its title.
const maxText = 1700

// message is one or several changes. It is the body for a generic webhook.
type message struct {
	Title   string   `json:"title"`
	Text    string   `json:"text"`
	Changes []Change `json:"problems"`
	urgent  bool
}

// compose sums up changes. total includes older changes that were dropped.
func compose(changes []Change, total int) *message {
	m, shown, resolved := &message{Changes: changes}, 0, 0
	for _, c := range changes {
		lines := []string{strings.ToUpper(c.Severity) + " " + c.Object + ": " + c.Cause + "."}
		if c.Affects != "" {
			lines = append(lines, "Affects "+c.Affects+".")
		}
		if lines = append(lines, c.Advice+":", c.Remedy); c.Resolved {
			lines, resolved = []string{"RESOLVED " + c.Object + ". The problem was: " + c.Cause + "."}, resolved+1
		}
		if c.Returns > 0 {
			lines = append(lines, "Before that, it came back "+report.Count(c.Returns, "time")+".")
		}
		if total > 3 {
			lines = lines[:1]
		}
		if text := strings.Join(lines, "\n"); len(m.Text)+len(text) <= maxText {
			m.Text, shown = m.Text+text+"\n\n", shown+1
		}
		m.urgent = m.urgent || !c.Resolved && c.Severity == "critical"
	}
	if shown < total {
		m.Text += fmt.Sprintf("%d more: see `wherry status`.", total-shown)
	}
	m.Text, m.Title = strings.TrimSpace(m.Text), fmt.Sprintf("Wherry: %s, %d resolved",
		report.Count(len(changes)-resolved, "new problem"), resolved)
	m.Title = strings.NewReplacer(": 0 new problems,", ":", ", 0 resolved", "").Replace(m.Title)
	if total == 1 {
		m.Title = fmt.Sprintf("Wherry: %.150s: %s%s", changes[0].Object, changes[0].Reason, strings.Repeat(" is resolved", resolved))
	}
	return m
}

// send delivers a message. Its error names at most the receiver's host.
func (s Sender) send(ctx context.Context, secret *corev1.Secret, m *message) error {
	r, err := report.ParseReceiver(secret.Labels[report.ReceiverLabel], string(secret.Data[report.URLKey]))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, SendTimeout)
	defer cancel()
	if r.Type == report.Email {
		err = s.mail(ctx, r, m)
	} else {
		err = s.post(ctx, r, m)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%s does not answer within %v", r.URL.Host, SendTimeout)
	} else if err != nil {
		return errors.New(strings.ToValidUTF8(fmt.Sprintf("%.300s", err), "?"))
	}
	return nil
}

func (s Sender) post(ctx context.Context, r report.Receiver, m *message) error {
	// Users choose parts of the text. In a block of code they can neither mention anybody nor disguise a link.
	block := "```\n" + strings.ReplaceAll(m.Title+"\n\n"+m.Text, "`", "'") + "\n```"
	body, err := json.Marshal(map[string]any{
		report.Webhook: m,
		report.Slack:   map[string]any{"text": strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(block)},
		report.Discord: map[string]any{"content": block, "allowed_mentions": map[string]any{"parse": []string{}}},
	}[r.Type])
	method, header := http.MethodPost, http.Header{"Content-Type": {"application/json"}}
	switch r.Type {
	case report.Heartbeat:
		method, header, body = http.MethodGet, http.Header{}, nil
	case report.Ntfy:
		header, body = http.Header{"Title": {mime.BEncoding.Encode("UTF-8", m.Title)}}, []byte(m.Text)
		if m.urgent {
			header.Set("Priority", "high")
		}
	}
	request, failed := http.NewRequestWithContext(ctx, method, r.URL.String(), bytes.NewReader(body))
	if err != nil || failed != nil {
		return errors.New("the request cannot be built")
	}
	if request.Header = header; r.URL.User != nil {
		password, _ := r.URL.User.Password()
		request.SetBasicAuth(r.URL.User.Username(), password)
	}
	resp, err := (&http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: s.Dial, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err
	}
	if resp.Body.Close(); resp.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s answers %d %s", r.URL.Host, resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	return nil
}
