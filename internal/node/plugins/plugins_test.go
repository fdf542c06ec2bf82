package plugins

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/wherry-project/wherry/internal/testkit"
)

// served is a plug-in that serves the registration protocol, as sidecars do for CSI drivers.
type served struct {
	registerapi.UnimplementedRegistrationServer
	info   *registerapi.PluginInfo
	status chan *registerapi.RegistrationStatus
	hangs  bool
}

func (s *served) GetInfo(ctx context.Context, _ *registerapi.InfoRequest) (*registerapi.PluginInfo, error) {
	if s.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.info, nil
}

func (s *served) NotifyRegistrationStatus(_ context.Context, st *registerapi.RegistrationStatus) (*registerapi.RegistrationStatusResponse,
	error) {
	s.status <- st
	return &registerapi.RegistrationStatusResponse{}, nil
}

// serve serves a plug-in on a socket until the returned function is called, which removes the socket.
func (s *served) serve(t *testing.T, socket string) (stop func()) {
	t.Helper()
	s.status = make(chan *registerapi.RegistrationStatus, 100)
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	registerapi.RegisterRegistrationServer(g, s)
	return testkit.Serve(t, g, l)
}

// handler records the plug-ins that are registered.
type handler struct {
	mu     sync.Mutex
	have   []string
	refuse error
}

func (h *handler) Register(_ context.Context, name, endpoint string, versions []string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.refuse != nil {
		return h.refuse
	}
	h.have = append(h.have, "+"+name+" "+filepath.Base(endpoint)+" "+strings.Join(versions, ","))
	return nil
}

func (h *handler) Deregister(name, _ string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.have = append(h.have, "-"+name)
}

func (h *handler) has(t *testing.T, want ...string) {
	t.Helper()
	testkit.Eventually(t, time.Minute, func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if got := strings.Join(h.have, "; "); got != strings.Join(want, "; ") {
			return errors.New(got)
		}
		return nil
	})
}

func watch(t *testing.T, dir string, handlers map[string]Handler) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- Watch(ctx, dir, handlers, slog.New(slog.DiscardHandler)) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return stop
}

func TestPluginsComeAndGo(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "registry")
	h := &handler{}
	stopWatch := watch(t, dir, map[string]Handler{"CSIPlugin": h})
	testkit.Eventually(t, time.Minute, func() error { _, err := os.Stat(dir); return err })

	a := &served{info: &registerapi.PluginInfo{Type: "CSIPlugin", Name: "a", Endpoint: "/a.sock", SupportedVersions: []string{"1.0.0"}}}
	stop := a.serve(t, filepath.Join(dir, "a-reg.sock"))
	h.has(t, "+a a.sock 1.0.0")
	if st := <-a.status; !st.GetPluginRegistered() {
		t.Errorf("the plug-in was told: %v", st)
	}

	stop() // the restarted plug-in listens on a new socket
	a.serve(t, filepath.Join(dir, "a-reg.sock"))
	h.has(t, "+a a.sock 1.0.0", "-a", "+a a.sock 1.0.0")

	if err := os.MkdirAll(filepath.Join(dir, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	b := &served{info: &registerapi.PluginInfo{Type: "CSIPlugin", Name: "b"}}
	stop = b.serve(t, filepath.Join(dir, "sub/b.sock"))
	h.has(t, "+a a.sock 1.0.0", "-a", "+a a.sock 1.0.0", "+b b.sock ")
	stop()
	h.has(t, "+a a.sock 1.0.0", "-a", "+a a.sock 1.0.0", "+b b.sock ", "-b")

	stopWatch() // the next noded finds the plug-in
	next := &handler{}
	watch(t, dir, map[string]Handler{"CSIPlugin": next})
	next.has(t, "+a a.sock 1.0.0")
	h.has(t, "+a a.sock 1.0.0", "-a", "+a a.sock 1.0.0", "+b b.sock ", "-b")
}

func TestRefusedPlugins(t *testing.T) {
	dir := t.TempDir()
	h := &handler{refuse: errors.New("no")}
	hangs := &served{hangs: true}
	hangs.serve(t, filepath.Join(dir, "hangs.sock"))
	other := &served{info: &registerapi.PluginInfo{Type: "DRAPlugin", Name: "other"}}
	other.serve(t, filepath.Join(dir, "other.sock"))
	refused := &served{info: &registerapi.PluginInfo{Type: "CSIPlugin", Name: "refused"}}
	refused.serve(t, filepath.Join(dir, "refused.sock"))
	watch(t, dir, map[string]Handler{"CSIPlugin": h})
	if st := <-other.status; st.GetPluginRegistered() || st.GetError() != `this node does not support plug-ins of type "DRAPlugin"` {
		t.Errorf("the plug-in of another type was told: %v", st)
	}
	if st := <-refused.status; st.GetPluginRegistered() || st.GetError() != "no" {
		t.Errorf("the refused plug-in was told: %v", st)
	}
	h.mu.Lock()
	h.refuse = nil
	h.mu.Unlock()
	select { // it is registered at another attempt
	case st := <-refused.status:
		if !st.GetPluginRegistered() {
			t.Errorf("the plug-in was told: %v", st)
		}
	case <-time.After(time.Minute):
		t.Error("the refused plug-in is not registered again")
	}
}
