package isolated

import (
	"context"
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
	"testing"
	"time"

	"github.com/coder/websocket"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestIngress follows ingressd from the first Ingress of a cluster to the last. With $WHERRY_QUIET, as in `make suite NAME=rollout`, it
// makes more rollouts and changes.
func TestIngress(t *testing.T) {
	b := newIngressBed(t, "ingress")
	for _, step := range []struct {
		name string
		run  func(*fixture.IngressBed)
	}{
		{"first Ingress", firstIngress},
		{"examples", releaseExamples},
		{"allow list", checkAllowList},
		{"certificates", checkCertificates},
		{"names at home", namesAtHome},
		{"rights", checkRights},
		{"WebSocket", checkWebSocket},
		{"rollouts", checkRollouts},
		{"boot without the control plane", bootOnlyNodes},
		{"last Ingress", lastIngress},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(b.In(t)) }) {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Attempt)
			defer cancel()
			t.Log(b.Within(ctx, testbed.Client, "", "sh", "-c", "wherry get pods,services,ingresses -A -o wide; "+
				"wherry events -A --types=Warning; "+
				"wherry -n "+fixture.IngressNamespace+" logs -l app.kubernetes.io/name=ingressd --prefix --tail=20"))
			return
		}
	}
}

func newIngressBed(t *testing.T, name string) *fixture.IngressBed {
	t.Parallel()
	bed := harness.NewBedWith(t, testbed.Options{Name: name, Members: 1, Nodes: 2, NodeConfig: "leave-services-timeout: 30s\n"})
	b := &fixture.IngressBed{Cluster: &harness.Cluster{T: t, Bed: bed}}
	b.Address, b.Roots, b.Quiet = map[string]string{}, x509.NewCertPool(), os.Getenv("WHERRY_QUIET") != ""
	b.Connect()
	machines, err := b.Bed.Machines()
	b.Must(err)
	for _, m := range machines {
		b.Address[m.Name] = m.Address.String()
	}
	file := filepath.Join(t.TempDir(), "hello.tar")
	b.Must(testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{harness.HelloImage: harness.Hello}))
	b.Must(b.Bed.Load(t.Context(), file))
	b.Wherry("", "-n", "kube-system", "create", "configmap", "wherry", "--from-literal=node-monitor-grace-period=10m")
	return b
}

// awaitAnswer waits until both nodes answer a host's request with a page, or a status, that contains the text.
func awaitAnswer(b *fixture.IngressBed, from, url, want string) {
	b.Helper()
	for _, node := range harness.Nodes {
		harness.Eventually(b, func() error {
			page, err := b.Get(fixture.Visit{From: from, To: node, URL: url})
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
func publish(b *fixture.IngressBed, name, rule string, annotations ...string) {
	b.Helper()
	args := []string{"-n", "demo", "create", "ingress", name, "--rule=" + rule}
	for _, a := range annotations {
		args = append(args, "--annotation="+a)
	}
	b.Wherry("", args...)
}

const helloPage = "This page is served by Wherry."

func firstIngress(b *fixture.IngressBed) {
	example := func(name string) {
		manifest, err := os.ReadFile("../../examples/" + name)
		b.Must(err)
		b.Wherry(string(manifest), "apply", "-f", "-")
	}
	example("hello.yaml")
	harness.Eventually(b, b.CheckUnused)
	if out := b.Wherry("", "image", "list"); strings.Contains(out, "ingressd") {
		b.Errorf("the image was made before a pod asked for it:\n%s", out)
	}
	example("ingress.yaml")
	awaitAnswer(b, testbed.Client, "http://hello.home.arpa/", helloPage)
	awaitAnswer(b, testbed.Client, "http://other.home.arpa/", "404 Not Found")
	b.Says(testbed.Client, b.Address["n1"]+" "+b.Address["n2"],
		"wherry", "-n", "demo", "get", "ingress", "hello", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}")
	b.Says(testbed.Client, "http://hello.home.arpa/", "wherry", "-n", "demo", "ingress", "list")
	b.Says(testbed.Client, "hello.home.arpa", "wherry", "-n", fixture.IngressNamespace, "logs", "-l", "app.kubernetes.io/name=ingressd")
}

func checkAllowList(b *fixture.IngressBed) {
	const url = "http://private.home.arpa/"
	publish(b, "private", "private.home.arpa/*=hello:80",
		"nginx.ingress.kubernetes.io/allowlist-source-range="+b.Address[testbed.Client]+"/32")
	awaitAnswer(b, testbed.Client, url, helloPage)
	awaitAnswer(b, "c1", url, "403 Forbidden")
	awaitAnswer(b, "n1", url, "403 Forbidden")
}

// checkCertificates publishes one host with a certificate of the ingress CA, and one with a Secret.
func checkCertificates(b *fixture.IngressBed) {
	chain, key, err := cert.GenerateSelfSignedCertKey("own.example.com", nil, nil)
	b.Must(err)
	_, err = b.Kube.CoreV1().Secrets("demo").Create(b.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "own"}, Type: corev1.SecretTypeTLS, Data: map[string][]byte{"tls.crt": chain, "tls.key": key},
	}, metav1.CreateOptions{})
	b.Must(err)
	publish(b, "own", "own.example.com/*=hello:80,tls=own")
	publish(b, "secure", "secure.home.arpa/*=hello:80,tls", "wherry.dev/certificates=true")
	if ca := b.Soon(testbed.Client, "", "wherry", "ingress", "ca"); !b.Roots.AppendCertsFromPEM([]byte(ca)) {
		b.Fatalf("wherry ingress ca prints %q", ca)
	}
	b.Roots.AppendCertsFromPEM(chain)
	answersSecurely(b)
}

func answersSecurely(b *fixture.IngressBed) {
	b.Helper()
	awaitAnswer(b, testbed.Client, "https://own.example.com/", helloPage)
	awaitAnswer(b, testbed.Client, "https://secure.home.arpa/", helloPage)
}

func namesAtHome(b *fixture.IngressBed) {
	b.Wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p", `{"data": {"ingress-dns-zone": "home.arpa"}}`)
	for node, network := range map[string]string{"n1": "udp", "n2": "tcp"} {
		resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return b.Bed.Dial(ctx, testbed.Client, network, node+":53")
		}}
		harness.Eventually(b, func() error {
			got, err := resolver.LookupHost(b.Context(), "hello.home.arpa.")
			slices.Sort(got)
			if !slices.Equal(got, []string{b.Address["n1"], b.Address["n2"]}) {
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

func checkRights(b *fixture.IngressBed) {
	const as = "--as=system:serviceaccount:" + fixture.IngressNamespace + ":ingressd"
	b.Wherry("", as, "-n", fixture.IngressNamespace, "get", "secret", "ingress-ca")
	for _, args := range [][]string{{"-n", "demo", "get", "secret", "own"}, {"get", "secrets", "-A"}} {
		out, err := b.Try(testbed.Client, "", append([]string{"wherry", as}, args...)...)
		if !strings.Contains(fmt.Sprint(err), "Forbidden") {
			b.Errorf("ingressd may %v: %v\n%s", args, err, out)
		}
	}
}

// checkWebSocket keeps a WebSocket to a server outside the cluster open while another route changes.
func checkWebSocket(b *fixture.IngressBed) {
	l, err := b.Bed.Listen(b.Context(), testbed.Client, "tcp", ":8080")
	b.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, err := websocket.Accept(w, r, nil); err == nil {
			conn := websocket.NetConn(r.Context(), c, websocket.MessageText)
			_, _ = io.Copy(conn, conn) // until the client closes
			c.CloseNow()
		}
	})}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	b.Wherry(fmt.Sprintf(fixture.EchoYAML, b.Address[testbed.Client]), "-n", "demo", "apply", "-f", "-")
	publish(b, "echo", "echo.home.arpa/*=echo:80")
	publish(b, "moving", "0.home.arpa/*=hello:80")
	var socket *websocket.Conn
	harness.Eventually(b, func() (err error) {
		options := &websocket.DialOptions{HTTPClient: b.Client(fixture.Visit{From: testbed.Client, To: "n1"})}
		socket, _, err = websocket.Dial(b.Context(), "ws://echo.home.arpa/", options)
		return err
	})
	defer socket.CloseNow()
	for i := range repetitions(b, 2, 100) {
		host := fmt.Sprintf("%d.home.arpa", i+1)
		patch := fmt.Appendf(nil, `[{"op": "replace", "path": "/spec/rules/0/host", "value": %q}]`, host)
		_, err := b.Kube.NetworkingV1().Ingresses("demo").Patch(b.Context(), "moving", types.JSONPatchType, patch, metav1.PatchOptions{})
		b.Must(err)
		awaitAnswer(b, testbed.Client, "http://"+host+"/", helloPage)
		ctx, cancel := context.WithTimeout(b.Context(), harness.Patience)
		b.Must(socket.Write(ctx, websocket.MessageText, []byte(host)))
		_, echo, err := socket.Read(ctx)
		cancel()
		if string(echo) != host {
			b.Fatalf("after %d changes, the WebSocket gives %q, %v", i+1, echo, err)
		}
	}
}

func repetitions(b *fixture.IngressBed, usually, ifQuiet int) int {
	if b.Quiet {
		return ifQuiet
	}
	return usually
}

// checkRollouts replaces the pods of the backend, and then those of ingressd, under load. No request may fail. The grace period and the
// testbed's leave-services-timeout let a pod wait for 30 s until it gets no more requests, which a busy machine does not need.
func checkRollouts(b *fixture.IngressBed) {
	b.Wherry("", "-n", "demo", "patch", "deployment", "hello", "-p", `{"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 120,
		"containers": [{"name": "hello", "readinessProbe": {"timeoutSeconds": 60}}]}}}}`)
	b.Wherry("", "-n", "demo", "rollout", "status", "deployment/hello", "--timeout=5m")
	var visits []fixture.Visit
	for _, url := range []string{"http://hello.home.arpa/", "https://secure.home.arpa/"} {
		for _, node := range harness.Nodes {
			visits = append(visits, fixture.Visit{From: testbed.Client, To: node, URL: url})
		}
	}
	for _, r := range []struct {
		namespace, name string
		times           int
	}{{"demo", "deployment/hello", repetitions(b, 1, 10)}, {fixture.IngressNamespace, "daemonset/ingressd", repetitions(b, 1, 3)}} {
		for range r.times {
			answers, err := underLoad(b, visits, func() { replacePods(b, r.namespace, r.name) })
			if err != nil || answers == 0 {
				b.Fatalf("rollout of %s: %d answers, and these failures: %v", r.name, answers, err)
			}
			b.Logf("rollout of %s: %d answers", r.name, answers)
		}
	}
}

// replacePods restarts a workload and waits until its old pods are gone.
func replacePods(b *fixture.IngressBed, namespace, name string) {
	b.Wherry("", "-n", namespace, "patch", name, "-p", // `rollout restart` refuses a second restart within the same second
		fmt.Sprintf(`{"spec": {"template": {"metadata": {"annotations": {"restarted": "%d"}}}}}`, time.Now().UnixNano()))
	b.Wherry("", "-n", namespace, "rollout", "status", name, "--timeout=5m")
	harness.Eventually(b, func() error {
		pods, err := b.Kube.CoreV1().Pods(namespace).List(b.Context(), metav1.ListOptions{})
		if err == nil && slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil }) {
			err = errors.New("old pods are still terminating")
		}
		return err
	})
}

// underLoad calls change while twelve clients repeat the visits. Most keep their connections alive. They
// use POST, which neither they nor the proxy may repeat once it was sent. The error has each client's first failure.
func underLoad(b *fixture.IngressBed, visits []fixture.Visit, change func()) (int64, error) {
	var answers atomic.Int64
	var clients sync.WaitGroup
	ctx, stop := context.WithCancel(b.Context())
	failures := make([]error, 12)
	for i := range failures {
		v := visits[i%len(visits)]
		c := b.Client(v)
		c.Transport.(*http.Transport).DisableKeepAlives = i < 2
		c.Transport.(*http.Transport).ForceAttemptHTTP2 = i >= 8
		clients.Go(func() {
			defer c.CloseIdleConnections()
			for failures[i] == nil && wake.Sleep(ctx, time.Duration(repetitions(b, 100, 5))*time.Millisecond) {
				if _, err := v.Send(b.Context(), c, http.MethodPost); err != nil {
					failures[i] = fmt.Errorf("client %d, to %s: %w", i, v.To, err)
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

// bootOnlyNodes cuts the power of all machines, and starts only the nodes.
func bootOnlyNodes(b *fixture.IngressBed) {
	for _, node := range harness.Nodes {
		// The pods are new, and no route has changed since they started. So the files are up to date as soon as they exist.
		b.Soon(node, "", "sh", "-c", "cd /var/lib/wherry/noded/volumes && ls */state/routes */state/ingress-ca")
		b.Must(b.Bed.Stop(b.Context(), node, "")) // so that noded does not delay its checkpoint
	}
	for _, host := range []string{"c1", "n1", "n2"} {
		b.Must(b.Bed.PowerOff(b.Context(), host))
	}
	for _, node := range harness.Nodes {
		b.Must(b.Bed.PowerOn(b.Context(), node))
	}
	awaitAnswer(b, testbed.Client, "http://hello.home.arpa/", helloPage)
	awaitAnswer(b, "n1", "http://private.home.arpa/", "403 Forbidden")
	answersSecurely(b)
	b.Must(b.Bed.PowerOn(b.Context(), "c1"))
	b.Start("c1")
	b.Soon(testbed.Client, "", "wherry", "-n", "demo", "delete", "ingress", "hello", "--ignore-not-found")
	awaitAnswer(b, testbed.Client, "http://hello.home.arpa/", "404 Not Found")
}

func lastIngress(b *fixture.IngressBed) {
	b.Wherry("", "delete", "ingresses", "--all", "--all-namespaces")
	harness.Eventually(b, b.CheckUnused)
}
