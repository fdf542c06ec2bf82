package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/testkit"
)

// asControld is the environment variable that makes the test binary run as
// controld, so that tests can kill it.
const asControld = "WHERRY_TEST_AS_CONTROLD"

func TestMain(m *testing.M) {
	if os.Getenv(asControld) != "" {
		if os.Getenv(withTestLevel) != "" {
			level.Newest++
		}
		main()
		return
	}
	os.Exit(m.Run())
}

// patience is generous, for busy machines.
const patience = 2 * time.Minute

// host is a simulated machine. All hosts are on loopback, with different
// addresses.
type host struct {
	t           testing.TB
	name, dir   string
	addr        netip.Addr
	https, grpc uint16
	daemon      *exec.Cmd
	log         *logBuffer
}

func newHost(t testing.TB, name string) *host {
	return newHostAt(t, name, testkit.Loopback(), 6443, 7443)
}

func newHostAt(t testing.TB, name string, addr netip.Addr, httpsPort, grpcPort uint16) *host {
	h := &host{t: t, name: name, dir: t.TempDir(), addr: addr, https: httpsPort, grpc: grpcPort}
	// With the default heartbeat timeout, a busy machine causes elections, which may take away
	// the response of a write.
	text := fmt.Sprintf("name: %s\nadvertise-address: %q\nlisten-address: %q\nhttps-port: %d\ngrpc-port: %d\ndata-dir: %s\n"+
		"debug-socket: %s\nheartbeat-timeout: 2s\nelection-timeout: 2s\n",
		name, h.addr, h.addr, h.https, h.grpc, filepath.Join(h.dir, "data"), filepath.Join(h.dir, "debug.sock"))
	if err := os.WriteFile(filepath.Join(h.dir, "controld.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return h
}

// at returns the gRPC address of a host.
func (h *host) at() string { return netip.AddrPortFrom(h.addr, h.grpc).String() }

func (h *host) command(args ...string) *exec.Cmd {
	exe, err := os.Executable()
	if err != nil {
		h.t.Fatal(err)
	}
	cmd := exec.Command(exe, append(args, "--config", filepath.Join(h.dir, "controld.yaml"))...)
	cmd.Env = append(os.Environ(), asControld+"=1", "GOGC=") // controld tunes its heap only without GOGC
	return cmd
}

// do runs a controld command that prepares the host.
func (h *host) do(args ...string) (string, error) {
	out, err := h.command(args...).CombinedOutput()
	return string(out), err
}

func (h *host) kubeconfig() string { return filepath.Join(h.dir, "admin.kubeconfig") }

// start starts the daemon and waits until it reports that it is ready.
func (h *host) start() {
	h.t.Helper()
	socket := filepath.Join(h.dir, "notify")
	_ = os.Remove(socket)
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		h.t.Fatal(err)
	}
	defer l.Close()
	h.daemon, h.log = h.command(), &logBuffer{}
	h.daemon.Env = append(h.daemon.Env, "NOTIFY_SOCKET="+socket)
	h.daemon.Stdout, h.daemon.Stderr = h.log, h.log
	began := time.Now()
	if err := h.daemon.Start(); err != nil {
		h.t.Fatal(err)
	}
	cmd := h.daemon
	h.t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited already
		_ = cmd.Wait()
		if h.t.Failed() {
			h.t.Logf("log of %s:\n%s", h.name, h.log)
		}
	})
	b := make([]byte, 1024)
	for {
		if err := l.SetReadDeadline(time.Now().Add(2 * patience)); err != nil {
			h.t.Fatal(err)
		}
		n, err := l.Read(b)
		if err != nil {
			h.t.Fatalf("%s is not ready: %v\n%s", h.name, err, h.log)
		}
		if strings.Contains(string(b[:n]), "READY=1") {
			h.t.Logf("%s ready after %v", h.name, time.Since(began))
			return
		}
	}
}

func (h *host) stop(s syscall.Signal) error {
	if err := h.daemon.Process.Signal(s); err != nil {
		h.t.Fatal(err)
	}
	return h.daemon.Wait()
}

// admin returns a client for a host with the administrator's credentials.
func admin(t *testing.T, first, at *host) (*rest.Config, *typedcorev1.CoreV1Client) {
	t.Helper()
	c, err := clientcmd.BuildConfigFromFlags("", first.kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	c.Host = fmt.Sprintf("https://%s", netip.AddrPortFrom(at.addr, at.https))
	c.Timeout = patience
	core, err := typedcorev1.NewForConfig(c)
	if err != nil {
		t.Fatal(err)
	}
	return c, core
}

func dial(t *testing.T, c *tls.Config, at *host) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(at.at(), grpc.WithTransportCredentials(credentials.NewTLS(c)),
		grpc.WithChainUnaryInterceptor(apierr.ClientUnary), grpc.WithChainStreamInterceptor(apierr.ClientStream))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// create creates an object and accepts that it already exists: the outcome of a
// write is unknown if the leader is lost meanwhile, which can also happen on a
// busy machine.
func create(t *testing.T, f func() error) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		err := f()
		switch {
		case err == nil, apierrors.IsAlreadyExists(err):
			return nil
		case apierrors.IsTimeout(err), apierrors.IsServerTimeout(err), apierrors.IsServiceUnavailable(err):
			return err
		}
		t.Fatal(err)
		return nil
	})
}

func createMap(ctx context.Context, t *testing.T, core *typedcorev1.CoreV1Client, name string) {
	t.Helper()
	create(t, func() error {
		_, err := core.ConfigMaps("default").Create(ctx, configMap(name), metav1.CreateOptions{})
		return err
	})
}

func configMap(name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string]string{"a": "b"}}
}

// logBuffer collects a daemon's output. It can be read concurrently.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
