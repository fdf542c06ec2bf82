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
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// testCluster is a cluster with one receiver, in fake time.
type testCluster struct {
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

func inCluster(t *testing.T, kind, address string, test func(*testCluster)) {
	codec := api.NewCodec(catalog.New(kindTable()), 1<<20)
	faketime.Test(t, func(t *testing.T) {
		c := &testCluster{T: t, stop: func() {}}
		c.Sender = Sender{
			Store:  store.NewLocal(codec),
			Find:   c.find,
			Weekly: c.weekly,
			Dial:   c.dial,
			Log:    slog.New(slog.DiscardHandler),
		}
		c.addReceiver(kind, address)
		c.elect()
		defer func() { c.stop() }()
		test(c)
	})
}

func (c *testCluster) addReceiver(kind, address string) {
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
		c.Fatal(err)
	}
	put := store.Change{Op: store.Put, Key: r.Key, Record: r}
	if _, err := c.Store.Commit(c.Context(), store.Command{Changes: []store.Change{put}}); err != nil {
		c.Fatal(err)
	}
}

// elect replaces the leader.
func (c *testCluster) elect() {
	c.stop()
	ctx, cancel := context.WithCancel(c.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Sender.Run(ctx) })
	c.stop = func() {
		cancel()
		running.Wait()
	}
}

func (c *testCluster) find(context.Context) (*problems.Report, time.Duration, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &problems.Report{}
	for i := range c.problems {
		r.Findings = append(r.Findings, &problems.Finding{
			Key:      api.Key{Resource: "nodes", Name: fmt.Sprint("n", i)},
			Kind:     "Node",
			Reason:   "NodeLost",
			Cause:    "<!channel>",
			Advice:   "Run",
			Remedy:   remedy.Local("reboot"),
			Critical: true,
		})
	}
	return r, 0, nil
}

func (c *testCluster) weekly(*store.Snapshot) (note *Change, _ error) {
	if c.outdated.Load() {
		note = &Change{Object: "cluster", Severity: Note, Reason: "ImageUpdates", Cause: "newer images"}
	}
	return note, nil
}

func (c *testCluster) dial(_ context.Context, _, address string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down {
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
		c.mu.Lock()
		defer c.mu.Unlock()
		c.received = append(c.received, string(text))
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

func (c *testCluster) setDown(down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down = down
}

// pass lets time pass with a number of problems, and returns the messages of that time.
func (c *testCluster) pass(d time.Duration, problems int) []string {
	c.mu.Lock()
	c.problems = problems
	c.received = nil
	c.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.received
}

// expect checks that there is one message for each regular expression.
func (c *testCluster) expect(got []string, patterns ...string) {
	c.Helper()
	matches := func(text, pattern string) bool { return regexp.MustCompile("(?s)" + pattern).MatchString(text) }
	if !slices.EqualFunc(got, patterns, matches) {
		c.Errorf("messages %q, want %q", got, patterns)
	}
}

func (c *testCluster) snapshot() *store.Snapshot {
	snap, err := c.Store.Snapshot(c.Context(), store.At{})
	if err != nil {
		c.Fatal(err)
	}
	return snap
}

func (c *testCluster) storedState() State {
	state, _, err := record.Read[State](c.snapshot(), Key)
	if err != nil {
		c.Fatal(err)
	}
	return state
}
