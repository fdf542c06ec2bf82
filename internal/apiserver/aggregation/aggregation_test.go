package aggregation

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiregv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/kinds/apiregistration"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func add(t *testing.T, st *store.Local, obj api.Object) {
	k, _ := kinds.Table().Of(obj)
	r, err := k.Record(obj)
	if err != nil {
		t.Fatal(err)
	}
	put := store.Change{Op: store.Put, If: store.Cond{Absent: true}, Key: r.Key, Record: r}
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{put}}); err != nil {
		t.Fatal(err)
	}
}

// TestChecksArePaced checks that API servers are checked regularly and soon after a change of an APIService,
// but not because of changes that an earlier check has seen.
func TestChecksArePaced(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		st := store.NewLocal(api.NewCodec(kinds.Table(), 0))
		add(t, st, apiregistration.Local("example.com", "v1", 1000, 1))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var checks atomic.Int32 // counts the checks of single APIServices
		apis := New(Config{Store: st, Log: slog.New(slog.DiscardHandler), Leader: func() bool {
			if checks.Add(1) > 100 {
				cancel()
			}
			return false
		}})
		go func() { _ = apis.Run(ctx) }()
		time.Sleep(10*every + time.Second)
		if n := checks.Load(); n != 11 {
			t.Errorf("%d checks, want 11", n)
		}
		add(t, st, apiregistration.Local("example.com", "v2", 1000, 1))
		time.Sleep(2 * time.Second)
		if n := checks.Load(); n != 13 {
			t.Errorf("%d checks after a change, want 13", n)
		}
	})
}

// pipes is a listener for connections in memory.
type pipes struct {
	net.Listener
	conns chan net.Conn
	stop  func()
}

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error {
	p.stop()
	return p.Listener.Close()
}

// TestSlowServer checks that an API server that does not answer does not delay the discovery of
// other servers.
func TestSlowServer(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"resources": []}`)
		}))
		conns := make(chan net.Conn)
		server.Listener = pipes{server.Listener, conns, sync.OnceFunc(func() { close(conns) })}
		server.StartTLS()
		defer server.Close()
		client := webhook.New(func(ctx context.Context, _, name string, _ int32) (net.Conn, error) {
			if name == "slow" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			ours, theirs := net.Pipe()
			conns <- theirs
			return ours, nil
		})
		defer client.Close()
		st := store.NewLocal(api.NewCodec(kinds.Table(), 0))
		for _, name := range []string{"fast", "slow"} {
			add(t, st, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}})
			s := apiregistration.Local(name, "v1", 1000, 1)
			s.Spec.Service, s.Spec.InsecureSkipTLSVerify = &apiregv1.ServiceReference{Namespace: "default", Name: name}, true
			add(t, st, s)
		}
		apis := New(Config{Store: st, Client: client, Log: slog.New(slog.DiscardHandler), Leader: func() bool { return false }})
		ctx, cancel := context.WithCancel(t.Context())
		defer func() {
			cancel()
			synctest.Wait() // the client cannot end a connection that a request waits for
		}()
		go func() { _ = apis.Run(ctx) }()
		time.Sleep(patience / 2)
		if !apis.Listed("fast", "v1") || apis.Listed("slow", "v1") {
			t.Errorf("served: %+v", apis.Served())
		}
	})
}

func TestClientNamesNoGroupWithUnderscores(t *testing.T) {
	h := http.Header{}
	h.Set("X_Remote_Group", "system:masters")
	Identify(h, api.User{Name: "ann"})
	if len(h) != 1 {
		t.Errorf("the headers are %v, want only the user", h)
	}
}

func TestPaddedNamesStayDistinct(t *testing.T) {
	h, sent := http.Header{}, &strings.Builder{}
	Identify(h, api.User{Name: "admin\t", Groups: []string{"dev team", " system:masters"}})
	want := "X-Remote-Group: dev team\r\nX-Remote-Group: \" system:masters\"\r\nX-Remote-User: \"admin\\t\"\r\n"
	if err := h.Write(sent); err != nil || sent.String() != want {
		t.Errorf("%q, %v", sent, err)
	}
}

// An autoscaler repeats the error for each of its metrics, and the query has its target's selector.
func TestErrorsDoNotRepeatTheQuery(t *testing.T) {
	client := webhook.New(func(context.Context, string, string, int32) (net.Conn, error) { return nil, net.ErrClosed })
	defer client.Close()
	apis := New(Config{Store: store.NewLocal(api.NewCodec(kinds.Table(), 0)), Client: client})
	to := webhook.Server{Service: &webhook.Service{Namespace: "default", Name: "metrics", Path: "/pods?labelSelector=long"}}
	_, _, err := apis.send(t.Context(), http.MethodGet, to, api.User{})
	if err == nil || !strings.HasPrefix(err.Error(), "https://metrics.default.svc:443/pods: ") {
		t.Errorf("got %v, want an error that names the address without the query", err)
	}
}

// An item of three bytes becomes a large struct.
func TestAnswerHasFewItems(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"resources": [`+strings.Repeat("{},", safejson.MaxItems)+`{}]}`)
	}))
	defer server.Close()
	client := webhook.New(func(ctx context.Context, _, _ string, _ int32) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", server.Listener.Addr().String())
	})
	defer client.Close()
	apis := New(Config{Store: store.NewLocal(api.NewCodec(kinds.Table(), 0)), Client: client})
	s := apiregistration.Local("example.com", "v1", 1000, 1)
	s.Spec.Service = &apiregv1.ServiceReference{Namespace: "default", Name: "extension"}
	s.Spec.InsecureSkipTLSVerify = true
	if _, _, err := apis.send(t.Context(), http.MethodGet, *serverOf(s), checker); !errors.Is(err, safejson.ErrItems) {
		t.Errorf("got %v, want %v", err, safejson.ErrItems)
	}
}
