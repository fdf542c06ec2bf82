package alerts

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// world is a cluster with one receiver, in fake time.
type world struct {
	*testing.T
	Sender
	// stop ends the term of the leader.
	stop func()

	mu sync.Mutex
	// problems is the number of lost nodes, and down means that the receiver refuses connections.
	problems int
	down     bool
	received []string
	// outdated means that there is a weekly note.
	outdated atomic.Bool
}

var kindTable = sync.OnceValue(kinds.Table)

func inWorld(t *testing.T, kind, address string, test func(*world)) {
	codec := api.NewCodec(catalog.New(kindTable()), 1<<20)
	faketime.Test(t, func(t *testing.T) {
		w := &world{T: t, stop: func() {}}
		w.Sender = Sender{
			Store:  store.NewLocal(codec),
			Find:   w.find,
			Weekly: w.weekly,
			Dial:   w.dial,
			Log:    slog.New(slog.DiscardHandler),
		}
		w.addReceiver(kind, address)
		w.elect()
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) addReceiver(kind, address string) {
	secrets, _ := kindTable().ByKey("secrets")
	r, err := secrets.Record(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: metav1.NamespaceSystem,
			Name:      "r",
			Labels:    map[string]string{report.ReceiverLabel: kind},
		},
		Data: map[string][]byte{report.URLKey: []byte(address)},
	})
	if err != nil {
		w.Fatal(err)
	}
	put := store.Change{Op: store.Put, Key: r.Key, Record: r}
	if _, err := w.Store.Commit(w.Context(), store.Command{Changes: []store.Change{put}}); err != nil {
		w.Fatal(err)
	}
}

// elect replaces the leader.
func (w *world) elect() {
	w.stop()
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = w.Sender.Run(ctx) })
	w.stop = func() {
		cancel()
		running.Wait()
	}
}

func (w *world) find(context.Context) (*problems.Report, time.Duration, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &problems.Report{}
	for i := range w.problems {
		r.Findings = append(r.Findings, &problems.Finding{
			Key:      api.Key{Resource: "nodes", Name: fmt.Sprint("n", i)},
			Kind:     "Node",
			Reason:   "NodeLost",
			Cause:    "<!channel>",
			Advice:   "Run",
			Remedy:   "reboot",
			Critical: true,
		})
	}
	return r, 0, nil
}

func (w *world) weekly(*store.Snapshot) (note *Change, _ error) {
	if w.outdated.Load() {
		note = &Change{Object: "cluster", Severity: Note, Reason: "ImageUpdates", Cause: "newer images"}
	}
	return note, nil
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
			text = receiveMail(textproto.NewConn(server), "220 ready")
		} else if r, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
			text, _ = httputil.DumpRequest(r, true)
			_, _ = io.WriteString(server, "HTTP/1.1 204 No Content\r\n\r\n")
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.received = append(w.received, string(text))
	}()
	return client, nil
}

// receiveMail accepts every SMTP command, and returns all that the client has sent. It begins with a
// banner, unless that is empty.
func receiveMail(c *textproto.Conn, banner string) []byte {
	var text []byte
	for reply := banner; reply == "" || c.PrintfLine("%s", reply) == nil; reply = "250 ok" {
		line, _ := c.ReadLine()
		text = append(text, line+"\n"...)
		if line == "DATA" {
			_ = c.PrintfLine("354 go on")
			body, _ := c.ReadDotBytes()
			text = append(text, body...)
		}
	}
	return text
}

func (w *world) setDown(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = down
}

// pass lets time pass with a number of problems, and returns the messages of that time.
func (w *world) pass(d time.Duration, problems int) []string {
	w.mu.Lock()
	w.problems = problems
	w.received = nil
	w.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.received
}

// expect checks that there is one message for each regular expression.
func (w *world) expect(got []string, patterns ...string) {
	w.Helper()
	matches := func(text, pattern string) bool { return regexp.MustCompile("(?s)" + pattern).MatchString(text) }
	if !slices.EqualFunc(got, patterns, matches) {
		w.Errorf("messages %q, want %q", got, patterns)
	}
}

func (w *world) snapshot() *store.Snapshot {
	snap, err := w.Store.Snapshot(w.Context(), store.At{})
	if err != nil {
		w.Fatal(err)
	}
	return snap
}

func (w *world) storedState() State {
	state, _, err := record.Read[State](w.snapshot(), Key)
	if err != nil {
		w.Fatal(err)
	}
	return state
}
