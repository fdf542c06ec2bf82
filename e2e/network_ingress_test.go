package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const ingressNamespace = "wherry-ingress"

// TestIngress follows ingressd from the first Ingress of a cluster to the last. With $WHERRY_QUIET, as in `make suite NAME=rollout`, it
// makes more rollouts and changes.
func TestIngress(t *testing.T) {
	b := newIngressBed(t, "ingress")
	for _, step := range []struct {
		name string
		run  func(*ingressBed)
	}{
		{"first Ingress", (*ingressBed).firstIngress},
		{"examples", (*ingressBed).releaseExamples},
		{"allow list", (*ingressBed).allowList},
		{"certificates", (*ingressBed).certificates},
		{"names at home", (*ingressBed).namesAtHome},
		{"rights", (*ingressBed).rights},
		{"WebSocket", (*ingressBed).webSocket},
		{"rollouts", (*ingressBed).rollouts},
		{"boot without the control plane", (*ingressBed).boot},
		{"last Ingress", (*ingressBed).lastIngress},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(b.in(t)) }) {
			ctx, cancel := context.WithTimeout(t.Context(), attempt)
			defer cancel()
			t.Log(b.within(ctx, testbed.Client, "", "sh", "-c", "wherry get pods,services,ingresses -A -o wide; "+
				"wherry events -A --types=Warning; "+
				"wherry -n "+ingressNamespace+" logs -l app.kubernetes.io/name=ingressd --prefix --tail=20"))
			return
		}
	}
}

// ingressBed is a cluster of one member and two nodes.
type ingressBed struct {
	*disaster
	address map[string]string // by host
	roots   *x509.CertPool    // that the client trusts
	quiet   bool
}

func newIngressBed(t *testing.T, name string) *ingressBed {
	t.Parallel()
	bed := newBedWith(t, testbed.Options{Name: name, Members: 1, Nodes: 2, NodeConfig: "leave-services-timeout: 30s\n"})
	b := &ingressBed{disaster: &disaster{T: t, bed: bed}}
	b.address, b.roots, b.quiet = map[string]string{}, x509.NewCertPool(), os.Getenv("WHERRY_QUIET") != ""
	b.connect()
	machines, err := b.bed.Machines()
	b.must(err)
	for _, m := range machines {
		b.address[m.Name] = m.Address.String()
	}
	file := filepath.Join(t.TempDir(), "hello.tar")
	b.must(testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{helloImage: suite.hello}))
	b.must(b.bed.Load(t.Context(), file))
	b.wherry("", "-n", "kube-system", "create", "configmap", "wherry", "--from-literal=node-monitor-grace-period=10m")
	return b
}

// in returns b for a subtest.
func (b *ingressBed) in(t *testing.T) *ingressBed {
	c := *b
	c.disaster = &disaster{T: t, bed: b.bed, kube: b.kube}
	return &c
}

func (b *ingressBed) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *ingressBed) wherry(stdin string, args ...string) string {
	b.Helper()
	return b.on(testbed.Client, stdin, append([]string{"wherry"}, args...)...)
}

// visit describes a request: the host that sends it, and the host or address that gets the connection.
type visit struct {
	from, to, url string
	canary        string // the header X-Canary
}

func (b *ingressBed) client(v visit) *http.Client {
	return &http.Client{Timeout: attempt, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: b.roots},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address)
			return b.bed.Dial(ctx, v.from, network, net.JoinHostPort(v.to, port))
		},
	}}
}

// send returns a page. If the status is not 200, the error's text is the status.
func (v visit) send(ctx context.Context, c *http.Client, method string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, v.url, nil)
	if err != nil {
		return "", err
	}
	if v.canary != "" {
		req.Header.Set("X-Canary", v.canary)
	}
	resp, err := c.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	return string(page), err
}

// get sends a request over a new connection. It gives up early, since a node drops packets for a service that it does not know yet.
func (b *ingressBed) get(v visit) (string, error) {
	c := b.client(v)
	defer c.CloseIdleConnections()
	c.Timeout = attempt / 4
	return v.send(b.Context(), c, http.MethodGet)
}

// answers waits until both nodes answer a host's request with a page, or a status, that contains the text.
func (b *ingressBed) answers(from, url, want string) {
	b.Helper()
	for _, node := range nodes {
		eventually(b, func() error {
			page, err := b.get(visit{from: from, to: node, url: url})
			if err != nil {
				page = err.Error()
			}
			if !strings.Contains(page, want) {
				return fmt.Errorf("%s answers %s of %s with %q, want %q", node, url, from, page, want)
			}
			return nil
		})
	}
}

// publish creates an Ingress of the namespace demo with one rule, in the syntax of `wherry create ingress`.
func (b *ingressBed) publish(name, rule string, annotations ...string) {
	b.Helper()
	args := []string{"-n", "demo", "create", "ingress", name, "--rule=" + rule}
	for _, a := range annotations {
		args = append(args, "--annotation="+a)
	}
	b.wherry("", args...)
}

// checkUnused returns an error if something of ingressd runs or has a port.
func (b *ingressBed) checkUnused() error {
	if out, err := b.try(testbed.Client, "", "wherry", "-n", ingressNamespace, "get", "all", "-o", "name"); err != nil || out != "" {
		return errors.Join(err, fmt.Errorf("the namespace %s has %q", ingressNamespace, out))
	}
	for _, node := range nodes {
		if out, _ := b.try(node, "", "sh", "-c", "grep -lx ingressd /proc/[0-9]*/comm"); out != "" {
			return fmt.Errorf("ingressd runs on %s: %s", node, out)
		}
		_, err := b.get(visit{from: testbed.Client, to: node, url: "http://hello.home.arpa/"})
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("port 80 of %s is not closed: %v", node, err)
		}
	}
	return nil
}

const helloPage = "This page is served by Wherry."

func (b *ingressBed) firstIngress() {
	example := func(name string) {
		manifest, err := os.ReadFile("../examples/" + name)
		b.must(err)
		b.wherry(string(manifest), "apply", "-f", "-")
	}
	example("hello.yaml")
	eventually(b, b.checkUnused)
	if out := b.wherry("", "image", "list"); strings.Contains(out, "ingressd") {
		b.Errorf("the image was made before a pod asked for it:\n%s", out)
	}
	example("ingress.yaml")
	b.answers(testbed.Client, "http://hello.home.arpa/", helloPage)
	b.answers(testbed.Client, "http://other.home.arpa/", "404 Not Found")
	b.says(testbed.Client, b.address["n1"]+" "+b.address["n2"],
		"wherry", "-n", "demo", "get", "ingress", "hello", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}")
	b.says(testbed.Client, "http://hello.home.arpa/", "wherry", "-n", "demo", "ingress", "list")
	b.says(testbed.Client, "hello.home.arpa", "wherry", "-n", ingressNamespace, "logs", "-l", "app.kubernetes.io/name=ingressd")
}

func (b *ingressBed) allowList() {
	const url = "http://private.home.arpa/"
	b.publish("private", "private.home.arpa/*=hello:80",
		"nginx.ingress.kubernetes.io/allowlist-source-range="+b.address[testbed.Client]+"/32")
	b.answers(testbed.Client, url, helloPage)
	b.answers("c1", url, "403 Forbidden")
	b.answers("n1", url, "403 Forbidden")
}

// certificates publishes one host with a certificate of the ingress CA, and one with a Secret.
func (b *ingressBed) certificates() {
	chain, key, err := cert.GenerateSelfSignedCertKey("own.example.com", nil, nil)
	b.must(err)
	_, err = b.kube.CoreV1().Secrets("demo").Create(b.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "own"}, Type: corev1.SecretTypeTLS, Data: map[string][]byte{"tls.crt": chain, "tls.key": key},
	}, metav1.CreateOptions{})
	b.must(err)
	b.publish("own", "own.example.com/*=hello:80,tls=own")
	b.publish("secure", "secure.home.arpa/*=hello:80,tls", "wherry.dev/certificates=true")
	if ca := b.soon(testbed.Client, "", "wherry", "ingress", "ca"); !b.roots.AppendCertsFromPEM([]byte(ca)) {
		b.Fatalf("wherry ingress ca prints %q", ca)
	}
	b.roots.AppendCertsFromPEM(chain)
	b.answersSecurely()
}

func (b *ingressBed) answersSecurely() {
	b.Helper()
	b.answers(testbed.Client, "https://own.example.com/", helloPage)
	b.answers(testbed.Client, "https://secure.home.arpa/", helloPage)
}

func (b *ingressBed) namesAtHome() {
	b.wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p", `{"data": {"ingress-dns-zone": "home.arpa"}}`)
	for node, network := range map[string]string{"n1": "udp", "n2": "tcp"} {
		resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return b.bed.Dial(ctx, testbed.Client, network, node+":53")
		}}
		eventually(b, func() error {
			got, err := resolver.LookupHost(b.Context(), "hello.home.arpa.")
			slices.Sort(got)
			if !slices.Equal(got, []string{b.address["n1"], b.address["n2"]}) {
				return fmt.Errorf("%s answers over %s with %v, %v", node, network, got, err)
			}
			got, err = resolver.LookupHost(b.Context(), "other.home.arpa.")
			if missing, ok := errors.AsType[*net.DNSError](err); !ok || !missing.IsNotFound {
				return fmt.Errorf("%s answers for an unknown name with %v, %v", node, got, err)
			}
			return nil
		})
	}
}

func (b *ingressBed) rights() {
	const as = "--as=system:serviceaccount:" + ingressNamespace + ":ingressd"
	b.wherry("", as, "-n", ingressNamespace, "get", "secret", "ingress-ca")
	for _, args := range [][]string{{"-n", "demo", "get", "secret", "own"}, {"get", "secrets", "-A"}} {
		out, err := b.try(testbed.Client, "", append([]string{"wherry", as}, args...)...)
		if !strings.Contains(fmt.Sprint(err), "Forbidden") {
			b.Errorf("ingressd may %v: %v\n%s", args, err, out)
		}
	}
}

const echoYAML = `
apiVersion: v1
kind: Service
metadata: {name: echo}
spec: {ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: echo, labels: {kubernetes.io/service-name: echo}}
addressType: IPv4
ports: [{port: 8080}]
endpoints: [{addresses: [%q]}]
`

// webSocket keeps a WebSocket to a server outside the cluster open while another route changes.
func (b *ingressBed) webSocket() {
	l, err := b.bed.Listen(b.Context(), testbed.Client, "tcp", ":8080")
	b.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, err := websocket.Accept(w, r, nil); err == nil {
			conn := websocket.NetConn(r.Context(), c, websocket.MessageText)
			_, _ = io.Copy(conn, conn) // until the client closes
			c.CloseNow()
		}
	})}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	b.wherry(fmt.Sprintf(echoYAML, b.address[testbed.Client]), "-n", "demo", "apply", "-f", "-")
	b.publish("echo", "echo.home.arpa/*=echo:80")
	b.publish("moving", "0.home.arpa/*=hello:80")
	var socket *websocket.Conn
	eventually(b, func() (err error) {
		options := &websocket.DialOptions{HTTPClient: b.client(visit{from: testbed.Client, to: "n1"})}
		socket, _, err = websocket.Dial(b.Context(), "ws://echo.home.arpa/", options)
		return err
	})
	defer socket.CloseNow()
	for i := range b.times(2, 100) {
		host := fmt.Sprintf("%d.home.arpa", i+1)
		patch := fmt.Appendf(nil, `[{"op": "replace", "path": "/spec/rules/0/host", "value": %q}]`, host)
		_, err := b.kube.NetworkingV1().Ingresses("demo").Patch(b.Context(), "moving", types.JSONPatchType, patch, metav1.PatchOptions{})
		b.must(err)
		b.answers(testbed.Client, "http://"+host+"/", helloPage)
		ctx, cancel := context.WithTimeout(b.Context(), patience)
		b.must(socket.Write(ctx, websocket.MessageText, []byte(host)))
		_, echo, err := socket.Read(ctx)
		cancel()
		if string(echo) != host {
			b.Fatalf("after %d changes, the WebSocket gives %q, %v", i+1, echo, err)
		}
	}
}

func (b *ingressBed) times(usually, ifQuiet int) int {
	if b.quiet {
		return ifQuiet
	}
	return usually
}

// rollouts replaces the pods of the backend, and then those of ingressd, under load. No request may fail. The grace period and the
// testbed's leave-services-timeout let a pod wait for 30 s until it gets no more requests, which a busy machine does not need.
func (b *ingressBed) rollouts() {
	b.wherry("", "-n", "demo", "patch", "deployment", "hello", "-p", `{"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 120,
		"containers": [{"name": "hello", "readinessProbe": {"timeoutSeconds": 60}}]}}}}`)
	b.wherry("", "-n", "demo", "rollout", "status", "deployment/hello", "--timeout=5m")
	var visits []visit
	for _, url := range []string{"http://hello.home.arpa/", "https://secure.home.arpa/"} {
		for _, node := range nodes {
			visits = append(visits, visit{from: testbed.Client, to: node, url: url})
		}
	}
	for _, r := range []struct {
		namespace, name string
		times           int
	}{{"demo", "deployment/hello", b.times(1, 10)}, {ingressNamespace, "daemonset/ingressd", b.times(1, 3)}} {
		for range r.times {
			answers, err := b.underLoad(visits, func() { b.replacePods(r.namespace, r.name) })
			if err != nil || answers == 0 {
				b.Fatalf("rollout of %s: %d answers, and these failures: %v", r.name, answers, err)
			}
			b.Logf("rollout of %s: %d answers", r.name, answers)
		}
	}
}

// replacePods restarts a workload and waits until its old pods are gone.
func (b *ingressBed) replacePods(namespace, name string) {
	b.wherry("", "-n", namespace, "patch", name, "-p", // `rollout restart` refuses a second restart within the same second
		fmt.Sprintf(`{"spec": {"template": {"metadata": {"annotations": {"restarted": "%d"}}}}}`, time.Now().UnixNano()))
	b.wherry("", "-n", namespace, "rollout", "status", name, "--timeout=5m")
	eventually(b, func() error {
		pods, err := b.kube.CoreV1().Pods(namespace).List(b.Context(), metav1.ListOptions{})
		if err == nil && slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil }) {
			err = errors.New("old pods are still terminating")
		}
		return err
	})
}

// underLoad calls change while twelve clients repeat the visits. Most keep their connections alive. They
// use POST, which neither they nor the proxy may repeat once it was sent. The error has each client's first failure.
func (b *ingressBed) underLoad(visits []visit, change func()) (int64, error) {
	var answers atomic.Int64
	var clients sync.WaitGroup
	ctx, stop := context.WithCancel(b.Context())
	failures := make([]error, 12)
	for i := range failures {
		v := visits[i%len(visits)]
		c := b.client(v)
		c.Transport.(*http.Transport).DisableKeepAlives = i < 2
		c.Transport.(*http.Transport).ForceAttemptHTTP2 = i >= 8
		clients.Go(func() {
			defer c.CloseIdleConnections()
			for failures[i] == nil && wake.Sleep(ctx, time.Duration(b.times(100, 5))*time.Millisecond) {
				if _, err := v.send(b.Context(), c, http.MethodPost); err != nil {
					failures[i] = fmt.Errorf("client %d, to %s: %w", i, v.to, err)
				} else {
					answers.Add(1)
				}
			}
		})
	}
	func() {
		defer clients.Wait()
		defer stop()
		change()
	}()
	return answers.Load(), errors.Join(failures...)
}

// boot cuts the power of all machines, and starts only the nodes.
func (b *ingressBed) boot() {
	for _, node := range nodes {
		// The pods are new, and no route has changed since they started. So the files are up to date as soon as they exist.
		b.soon(node, "", "sh", "-c", "cd /var/lib/wherry/noded/volumes && ls */state/routes */state/ingress-ca")
		b.must(b.bed.Stop(b.Context(), node, "")) // so that noded does not delay its checkpoint
	}
	for _, host := range []string{"c1", "n1", "n2"} {
		b.must(b.bed.PowerOff(b.Context(), host))
	}
	for _, node := range nodes {
		b.must(b.bed.PowerOn(b.Context(), node))
	}
	b.answers(testbed.Client, "http://hello.home.arpa/", helloPage)
	b.answers("n1", "http://private.home.arpa/", "403 Forbidden")
	b.answersSecurely()
	b.must(b.bed.PowerOn(b.Context(), "c1"))
	b.start("c1")
	b.soon(testbed.Client, "", "wherry", "-n", "demo", "delete", "ingress", "hello", "--ignore-not-found")
	b.answers(testbed.Client, "http://hello.home.arpa/", "404 Not Found")
}

func (b *ingressBed) lastIngress() {
	b.wherry("", "delete", "ingresses", "--all", "--all-namespaces")
	eventually(b, b.checkUnused)
}
