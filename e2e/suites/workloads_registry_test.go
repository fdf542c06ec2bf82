package suites

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const (
	registryUser, registryPassword = "ann", "open sesame"
	registryBackend                = "127.0.0.1:5001"
	cutEvery                       = 20_000_000
)

// TestRegistry pulls from docker-registry through a line that is cut every 20 MB, and boots without the registry.
func TestRegistry(t *testing.T) {
	b := newRegistryBed(t, "registry", 1)
	name, size := b.host+"/team/app:latest", int64(0)
	spec, err := testimage.BusyboxSpec()
	b.Check(err)
	b.push("hub/library/tiny:latest", spec)
	for i, n := range []int{70_000_000, 30_000_000} {
		body := make([]byte, n)
		_, _ = mathrand.NewChaCha8([32]byte{byte(i)}).Read(body)
		spec.Layers, size = append(spec.Layers, testimage.Layer{{Name: fmt.Sprint("data", i), Body: body}}), size+int64(n)
	}
	spec.Plain = true
	id, err := b.push("team/app:latest", spec).ID()
	b.Check(err)

	b.login("default", "login")
	b.pod("app", name, "Always", "login")
	b.awaitEvent("app", "add its CA to the setting registries")
	b.line.holdAt.Store(cutEvery + 1_000_000)
	b.trust()
	b.awaitEvent("app", " MB") // the pull's progress
	b.line.holdAt.Store(0)
	b.awaitPod("app", "Running 0")
	sent, cuts := b.line.sent.Load(), b.line.cuts.Load()
	t.Logf("%d bytes for layers of %d bytes, with %d cuts", sent, size, cuts)
	if cuts < size/cutEvery || float64(sent) >= 1.2*float64(size) {
		t.Error("the line was not cut, or too much was transferred")
	}

	b.pod("thief", name, "IfNotPresent", "")
	b.awaitEvent("thief", "name a Secret with credentials for this registry in imagePullSecrets")
	b.pod("by-id", id, "Never", "")
	b.awaitEvent("by-id", "was pulled with credentials that this pod does not have")
	b.Wherry("", "delete", "pod", "thief", "by-id", "--now")

	// Docker Hub's images come from a mirror, with the cluster's login. The node knows both without the control plane.
	b.login("kube-system", "wherry-registries")
	b.pod("tiny", "tiny", "Always", "")
	b.awaitPod("tiny", "Running 0")
	b.Check(b.Bed.Stop(t.Context(), "n1", "")) // saves the checkpoint
	b.Check(b.Bed.PowerOff(t.Context(), "c1"))
	before := b.mirrored.Load()
	b.reboot("n1")
	harness.Eventually(t, func() error {
		if b.mirrored.Load() == before {
			return fmt.Errorf("the node has not logged in to the mirror")
		}
		return nil
	})
	b.Check(b.Bed.PowerOn(t.Context(), "c1"))
	b.Start("c1")
	b.awaitPod("app", "Running 1")

	b.line.switchOff()
	b.reboot("n1")
	b.awaitPod("app", "Running 2")
	b.awaitEvent("app", "as it ran on this machine before")
	b.pod("sibling", name, "Always", "login")
	b.awaitPod("sibling", "Running 0")
}

// registryBed is a cluster whose client host runs docker-registry with TLS, and a token service. Repositories below
// public/ need no login.
type registryBed struct {
	*harness.Cluster
	host     string // of the registry, behind the line
	line     *cutLine
	ca       []byte
	key      tls.Certificate // of both servers; it also signs the tokens
	mirrored atomic.Int32    // tokens that were issued for hub/
}

func newRegistryBed(t *testing.T, name string, nodes int) *registryBed {
	program := input(t, "WHERRY_REGISTRY", "registry")
	b := &registryBed{Cluster: &harness.Cluster{T: t, Bed: harness.OwnBed(t, name, 1, nodes, "")}}
	b.Connect()
	machines, err := b.Bed.Machines()
	b.Check(err)
	var own string
	for _, m := range machines {
		if m.Name == testbed.Client {
			own = m.Address.String()
		}
	}
	chain, key, err := cert.GenerateSelfSignedCertKey(own, []net.IP{net.IPv4(127, 0, 0, 1)}, nil)
	b.Check(err)
	b.host, b.ca = own+":5000", chain
	b.key, err = tls.X509KeyPair(chain, key)
	b.Check(err)
	const dir = "/var/lib/registry/"
	config := fmt.Sprintf(`{version: 0.1, storage: {filesystem: {rootdirectory: %[1]sdata}},
  http: {addr: "%[2]s", tls: {certificate: %[1]stls.crt, key: %[1]stls.key}},
  auth: {token: {realm: "https://%[3]s:5002/token", service: home, issuer: home, rootcertbundle: %[1]stls.crt}}}`,
		dir, registryBackend, own)
	for name, content := range map[string][]byte{"config.yaml": []byte(config), "tls.crt": chain, "tls.key": key} {
		b.Check(b.Bed.WriteFile(testbed.Client, dir+name, content, 0o600))
	}
	b.Serve("listening on", nil, program, "serve", dir+"config.yaml")

	tokenListener, err := b.Bed.Listen(t.Context(), testbed.Client, "tcp", own+":5002")
	b.Check(err)
	tokens := &http.Server{Handler: http.HandlerFunc(b.issue), TLSConfig: &tls.Config{Certificates: []tls.Certificate{b.key}}}
	go func() { _ = tokens.ServeTLS(tokenListener, "", "") }() // until Close
	t.Cleanup(func() { tokens.Close() })

	l, err := b.Bed.Listen(t.Context(), testbed.Client, "tcp", b.host)
	b.Check(err)
	b.line = &cutLine{listener: l, open: map[net.Conn]bool{}}
	go b.line.serve(t.Context(), b.dialBackend)
	t.Cleanup(b.line.switchOff)
	return b
}

func (b *registryBed) dialBackend(ctx context.Context, _, _ string) (net.Conn, error) {
	return b.Bed.Dial(ctx, testbed.Client, "tcp", registryBackend)
}

// issue is the token service.
func (b *registryBed) issue(w http.ResponseWriter, r *http.Request) {
	repository, actions := strings.Split(r.FormValue("scope")+":", ":")[1], []string{}
	user, password, named := r.BasicAuth()
	switch {
	case named && (user != registryUser || password != registryPassword):
		w.WriteHeader(http.StatusUnauthorized)
		return
	case named && strings.HasPrefix(repository, "hub/"):
		b.mirrored.Add(1)
	}
	if named || strings.HasPrefix(repository, "public/") {
		actions = []string{"pull"}
	}
	fmt.Fprintf(w, `{"token":%q}`, b.token(repository, actions...))
}

func (b *registryBed) token(repository string, actions ...string) string {
	encode := func(v map[string]any) string {
		text, err := json.Marshal(v)
		if err != nil {
			b.Error(err)
		}
		return base64.RawURLEncoding.EncodeToString(text)
	}
	text := encode(map[string]any{"typ": "JWT", "alg": "RS256", "x5c": b.key.Certificate[:1]}) + "." + encode(map[string]any{
		"iss": "home", "aud": "home", "exp": time.Now().Add(time.Hour).Unix(),
		"access": []any{map[string]any{"type": "repository", "name": repository, "actions": actions}},
	})
	sum := sha256.Sum256([]byte(text))
	signature, err := b.key.PrivateKey.(crypto.Signer).Sign(rand.Reader, sum[:], crypto.SHA256)
	if err != nil {
		b.Error(err)
	}
	return text + "." + base64.RawURLEncoding.EncodeToString(signature)
}

// bearer adds a token to all requests.
type bearer struct {
	token string
	next  http.RoundTripper
}

func (b bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+b.token)
	return b.next.RoundTrip(r)
}

// push builds an image and pushes it as repository:tag, past the line.
func (b *registryBed) push(repoTag string, spec testimage.Spec) *testimage.Image {
	b.Helper()
	img, err := testimage.Build(spec)
	b.Check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(b.ca)
	direct := &http.Transport{DialContext: b.dialBackend, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}}
	defer direct.CloseIdleConnections()
	repository, _, _ := strings.Cut(repoTag, ":")
	b.Check(testimage.Push(bearer{b.token(repository, "pull", "push"), direct}, repoTag, img))
	return img
}

// trust adds the registry's CA to the cluster's settings, and makes hub/ a mirror of Docker Hub.
func (b *registryBed) trust() {
	b.Wherry("", "-n", "kube-system", "create", "configmap", "wherry", "--from-literal=node-monitor-grace-period=10m",
		fmt.Sprintf(`--from-literal=registries={%q: {ca: %q}, docker.io: {mirrors: ["https://%[1]s/hub"]}}`, b.host, b.ca))
}

// login creates a Secret with the registry's login.
func (b *registryBed) login(namespace, secret string) {
	b.Wherry("", "-n", namespace, "create", "secret", "docker-registry", secret, "--docker-server="+b.host,
		"--docker-username="+registryUser, "--docker-password="+registryPassword)
}

// pod creates a pod in the namespace default. The pull secret may be empty.
func (b *registryBed) pod(name, image, policy, secret string) {
	if secret != "" {
		secret = "{name: " + secret + "}"
	}
	b.Wherry(fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  imagePullSecrets: [%s]
  containers: [{name: main, image: %q, imagePullPolicy: %s, command: [sleep, "3600"]}]
`, name, secret, image, policy), "apply", "-f", "-")
}

// AwaitPod waits until the pod's container runs after the given number of restarts, as in "Running 1".
func (b *registryBed) awaitPod(name, want string) {
	b.Helper()
	b.Says(testbed.Client, want+".", "wherry", "get", "pod", name, "-o",
		"go-template={{range .status.containerStatuses}}{{if .state.running}}Running{{else}}{{.state}}{{end}} {{.restartCount}}.{{end}}")
}

func (b *registryBed) awaitEvent(pod, text string) {
	b.Helper()
	b.Says(testbed.Client, text, "wherry", "get", "events", "--field-selector=involvedObject.name="+pod)
}

func (b *registryBed) reboot(host string) {
	b.Helper()
	b.Check(b.Bed.PowerOff(b.Context(), host))
	b.Check(b.Bed.PowerOn(b.Context(), host))
}

// cutLine forwards connections, and resets them all whenever it has passed cutEvery more bytes to the clients.
type cutLine struct {
	listener   net.Listener
	sent, cuts atomic.Int64
	holdAt     atomic.Int64 // the line stands still beyond this many bytes; 0 means never

	mu   sync.Mutex
	open map[net.Conn]bool
}

func (l *cutLine) serve(ctx context.Context, dial func(context.Context, string, string) (net.Conn, error)) {
	for {
		client, err := l.listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer client.Close()
			if server, err := dial(ctx, "", ""); err == nil {
				l.forward(ctx, client.(*net.TCPConn), server)
			}
		}()
	}
}

func (l *cutLine) forward(ctx context.Context, client *net.TCPConn, server net.Conn) {
	l.mu.Lock()
	l.open[client] = true
	l.mu.Unlock()
	_ = client.SetLinger(0)              // a cut loses the bytes that are on their way
	_ = client.SetWriteBuffer(128 << 10) // about what a home's line holds
	go func() {
		_, _ = io.Copy(server, client)
		server.Close()
	}()
	buffer := make([]byte, 32<<10)
	for {
		for at := l.holdAt.Load(); at > 0 && l.sent.Load() > at && ctx.Err() == nil; at = l.holdAt.Load() {
			time.Sleep(50 * time.Millisecond)
		}
		n, err := server.Read(buffer)
		if err != nil {
			return
		}
		n, err = client.Write(buffer[:n])
		if sent := l.sent.Add(int64(n)); sent/cutEvery > (sent-int64(n))/cutEvery {
			l.cuts.Add(1)
			l.cut()
		}
		if err != nil {
			return
		}
	}
}

func (l *cutLine) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.open {
		c.Close()
	}
	clear(l.open)
}

// switchOff makes the registry unreachable for good.
func (l *cutLine) switchOff() {
	l.listener.Close()
	l.cut()
}
