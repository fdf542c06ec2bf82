package alerts

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/report"
)

// filteringReceiver refuses the messages that have the word "spam", and records the others.
type filteringReceiver struct {
	// status is its refusal in HTTP, or 0 if it is a mail relay.
	status   int
	serving  sync.WaitGroup
	mu       sync.Mutex
	accepted string
}

func (f *filteringReceiver) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	f.serving.Go(func() {
		defer server.Close()
		if f.status == 0 {
			f.serveSMTP(textproto.NewConn(server))
		} else {
			f.serveHTTP(server)
		}
	})
	return client, nil
}

func (f *filteringReceiver) serveHTTP(conn net.Conn) {
	r, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	status := f.status
	if f.receive(r.Body) {
		status = http.StatusOK
	}
	_, _ = fmt.Fprintf(conn, "HTTP/1.1 %d\r\nContent-Length: 0\r\n\r\n", status)
}

func (f *filteringReceiver) serveSMTP(c *textproto.Conn) {
	for reply := "220 ready"; c.PrintfLine("%s", reply) == nil; {
		reply = "250 ok"
		if line, _ := c.ReadLine(); line != "DATA" {
			continue
		}
		_ = c.PrintfLine("354 go on")
		if accepted := f.receive(c.DotReader()); !accepted {
			reply = "554 rejected"
		}
	}
}

func (f *filteringReceiver) receive(r io.Reader) (accepted bool) {
	body, _ := io.ReadAll(r)
	if strings.Contains(string(body), "spam") {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.accepted += string(body)
	return true
}

func TestRefusedTextBlocksNoOtherAlert(t *testing.T) {
	tests := []struct {
		name, kind, address string
		status              int
		arrives             bool
	}{
		{"a relay's spam filter", report.Email, "smtp://r?to=a@example.com", 0, true},
		{"a limit on the size", report.Webhook, "http://r/", http.StatusRequestEntityTooLarge, true},
		{"a web application firewall", report.Ntfy, "http://r/topic", http.StatusForbidden, true},
		{"the details wait for a receiver that is down", report.Webhook, "http://r/", http.StatusServiceUnavailable, false},
		{"the details wait for a rate limit", report.Slack, "http://r/", http.StatusTooManyRequests, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := newState()
			s.append("ann", Change{Object: "pod ann/spam", Severity: report.Warning, Reason: "ImagePull", Cause: "spam", Remedy: "spam"})
			s.append("shop", Change{Object: "pod shop/web", Severity: report.Warning, Reason: "CrashLoop"})
			s.append("/nodes", Change{Object: "node n1", Severity: report.Critical, Reason: "NodeLost", Affects: "pod ann/spam"})
			secret := &corev1.Secret{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{report.ReceiverLabel: tt.kind}},
				Data:       map[string][]byte{report.URLKey: []byte(tt.address)},
			}
			receiver := &filteringReceiver{status: tt.status}

			err := Sender{Dial: receiver.dial}.send(t.Context(), secret, s.pending("r"))
			receiver.serving.Wait()

			if (err == nil) != tt.arrives {
				t.Errorf("send returned %v, want a delivery: %v", err, tt.arrives)
			}
			for _, want := range []string{"CRITICAL node n1: NodeLost", "WARNING namespace shop: CrashLoop"} {
				if strings.Contains(receiver.accepted, want) != tt.arrives {
					t.Errorf("the receiver has got %q, want %q in it: %v", receiver.accepted, want, tt.arrives)
				}
			}
		})
	}
}
