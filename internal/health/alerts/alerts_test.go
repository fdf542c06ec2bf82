package alerts

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/smtp"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/report"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// world is a cluster with one receiver, in fake time.
type world struct {
	*testing.T
	Sender
	stop func()

	mu       sync.Mutex
	problems int
	down     bool
	received []string
}

var table = sync.OnceValue(kinds.Table)

func inWorld(t *testing.T, kind, address string, f func(*world)) {
	secrets, _ := table().ByKey("secrets")
	faketime.Test(t, func(t *testing.T) {
		w := &world{T: t, stop: func() {}}
		w.Sender = Sender{store.NewLocal(api.NewCodec(catalog.New(table()), 1<<20)), w.find, w.dial, slog.New(slog.DiscardHandler)}
		r, err := secrets.Record(&corev1.Secret{Data: map[string][]byte{report.URLKey: []byte(address)},
			ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "r", Labels: map[string]string{report.ReceiverLabel: kind}}})
		if err == nil {
			_, err = w.Store.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		w.elect()
		defer func() { w.stop() }()
		f(w)
	})
}

// elect replaces the leader.
func (w *world) elect() {
	w.stop()
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() { w.Sender.Run(ctx) })
	w.stop = func() { cancel(); running.Wait() }
}

func (w *world) find(context.Context) (*problems.Report, time.Duration, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &problems.Report{}
	for i := range w.problems {
		r.Findings = append(r.Findings, &problems.Finding{Key: api.Key{Resource: "nodes", Name: fmt.Sprint("n", i)}, Kind: "Node",
			Reason: "NodeLost", Cause: "<!channel>", Advice: "Run", Remedy: "reboot", Critical: true})
	}
	return r, 0, nil
}

func (w *world) dial(_ context.Context, _, address string) (net.Conn, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.down {
		return nil, errors.New("refused")
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		var text []byte
		if strings.HasSuffix(address, ":587") {
			text = receiveMail(textproto.NewConn(server))
		} else if r, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
			text, _ = httputil.DumpRequest(r, true)
			io.WriteString(server, "HTTP/1.1 204 No Content\r\n\r\n")
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.received = append(w.received, string(text))
	}()
	return client, nil
}

func receiveMail(c *textproto.Conn) (text []byte) {
	for reply := "220 ready"; c.PrintfLine("%s", reply) == nil; reply = "250 ok" {
		line, _ := c.ReadLine()
		if text = append(text, line+"\n"...); line == "DATA" {
			c.PrintfLine("354 go on")
			body, _ := c.ReadDotBytes()
			text = append(text, body...)
		}
	}
	return text
}

// pass lets time pass with a number of problems, and returns the messages of that time.
func (w *world) pass(d time.Duration, n int, down bool) []string {
	w.mu.Lock()
	w.problems, w.down, w.received = n, down, nil
	w.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.received
}

func (w *world) expect(got []string, patterns ...string) {
	w.Helper()
	if !slices.EqualFunc(got, patterns, func(text, p string) bool { return regexp.MustCompile("(?s)" + p).MatchString(text) }) {
		w.Errorf("messages %q, want %q", got, patterns)
	}
}

func (w *world) revision() uint64 {
	snap, _ := w.Store.Snapshot(w.Context(), store.At{})
	return snap.Revision()
}

func TestBeginAndEnd(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.expect(w.pass(4*time.Minute, 1, false)) // a reboot
		w.expect(w.pass(time.Hour, 0, false))
		w.expect(w.pass(4*time.Minute, 1, false))
		w.elect()
		w.expect(w.pass(2*time.Minute, 1, false), "CRITICAL node n0")
		before := w.revision()
		w.elect()
		if w.expect(w.pass(3*time.Hour, 1, false)); w.revision() != before {
			w.Error("an unchanged cluster was written to")
		}
		w.elect()
		w.expect(w.pass(time.Hour, 0, false), "RESOLVED node n0")
	})
}

func TestReceiverDown(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.pass(time.Hour, 1, true)
		w.elect()
		w.pass(time.Hour, 0, true)
		w.expect(w.pass(time.Hour, 0, false), "CRITICAL node n0.*RESOLVED node n0")
	})
}

func TestStormAndFlapping(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.expect(w.pass(time.Hour, 40, false), "40 new problems")
		w.expect(w.pass(7*time.Hour, 0, false), "40 resolved")
		var got []string
		for i := range 40 {
			got = append(got, w.pass(7*time.Minute, i%2, false)...)
		}
		w.expect(append(got, w.pass(time.Hour, 0, false)...), "CRITICAL", "RESOLVED", "CRITICAL", "RESOLVED.*came back 18 times")
	})
}

func TestFormats(t *testing.T) {
	for kind, want := range map[string]string{
		report.Ntfy:    "POST /x .*Authorization: Basic dTpw.*Priority: high.*Title: Wherry: node n0: NodeLost.*Run:\nreboot$",
		report.Slack:   `\{"text":".*lt;!channel`,
		report.Discord: `"allowed_mentions":\{"parse":\[\]\},"content":".*node n0`,
		report.Webhook: `"problems":\[\{"resolved":false,"object":"node n0","severity":"critical"`,
		report.Email:   `RCPT TO:<a\+b@example.com>.*Subject: Wherry: node n0: NodeLost.*reboot`,
	} {
		inWorld(t, kind, cmp.Or(map[string]string{report.Email: "smtp://r?to=a+b@example.com"}[kind], "http://u:p@r/x"), func(w *world) {
			w.expect(w.pass(10*time.Minute, 1, false), want)
		})
	}
	inWorld(t, report.Heartbeat, "http://r/ping", func(w *world) {
		w.expect(w.pass(10*time.Minute, 1, false), slices.Repeat([]string{"^GET /ping "}, 10)...)
		w.stop()
		w.expect(w.pass(10*time.Minute, 1, false))
	})
}

func TestMailLogin(t *testing.T) {
	for offered, want := range map[string]string{"LOGIN PLAIN": "PLAIN \x00me\x00secret", "XOAUTH2 LOGIN": "LOGIN  me secret"} {
		l := &login{"me", "secret"}
		got, response, err := l.Start(&smtp.ServerInfo{TLS: true, Auth: strings.Fields(offered)})
		for ; err == nil; response, err = l.Next(nil, true) {
			got += " " + string(response)
		}
		if got != want {
			t.Errorf("%s: %q, want %q", offered, got, want)
		}
	}
	inWorld(t, report.Email, "smtp://me:secret@r?to=a@example.com", func(w *world) {
		if got := strings.Join(w.pass(10*time.Minute, 1, false), ""); !strings.Contains(got, "EHLO") || strings.Contains(got, "AUTH") {
			t.Errorf("a server without TLS has got %q", got)
		}
	})
}
