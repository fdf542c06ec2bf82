package shared

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// inPod runs the hello program in the pod client.
func inPod(t *testing.T, ns string, args ...string) string {
	t.Helper()
	return harness.Wherry(t, append([]string{"-n", ns, "exec", "client", "--", "/hello"}, args...)...)
}

// TestServices checks that connections to Services without endpoints are refused at
// once, and that Services can be reached by name and address from both nodes, and by a
// pod that is its own endpoint.
func TestServices(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+harness.PodYAML("client", "n1", harness.HelloImage, `args: [serve, "8080"]`)+`
apiVersion: v1
kind: Service
metadata: {name: self}
spec:
  selector: {app: client}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: other, port: 81, targetPort: 8081}]
`)
	harness.AwaitReady(t, ns, "client")
	took := regexp.MustCompile(`^refused after (\d+) ms\n$`)
	for _, at := range []string{"pair:80", "self:81"} {
		harness.Eventually(t, func() error { // nodes apply a Service after a short delay
			if out, err := harness.TryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "dial", at); err != nil ||
				!took.MatchString(out) {
				return fmt.Errorf("dial %s, where nothing listens: %s, %w", at, out, err)
			}
			return nil
		})
	}
	if out := harness.Says(t, "client\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://self/hostname"); out != "client\n" {
		t.Errorf("a pod that reaches itself by its service: %q", out)
	}
	harness.Apply(t, ns, fixture.PairPod("one", "n1")+fixture.PairPod("two", "n2"))
	harness.AwaitReady(t, ns, "one", "two")
	fixture.AwaitAnswers(t, ns, "one", "two")
	routes := harness.Wherry(t, "net", "services", "--node", "n1")
	if want := regexp.MustCompile(` +80/TCP +service ` + ns + `/pair +[0-9.]+:8080,[0-9.]+:8080\n`); !want.MatchString(routes) {
		t.Errorf("n1 does not list the service with both endpoints:\n%s", routes)
	}
	// Pods must see the client's own address, with and without a Service in between.
	own := harness.Wherry(t, "-n", ns, "get", "pod", "client", "-o", "jsonpath={.status.podIP}")
	for range 6 {
		if out := inPod(t, ns, "fetch", "http://pair/client"); !strings.HasPrefix(out, own+":") {
			t.Errorf("the service's pods see %q, the client is %s", out, own)
		}
	}
	// Nodes must reach pods and Services too.
	ip := harness.Wherry(t, "-n", ns, "get", "service", "pair", "-o", "jsonpath={.spec.clusterIP}")
	for _, node := range harness.Nodes {
		harness.Eventually(t, func() error { // each node applies a change of the endpoints after a short delay
			out, err := hostnameAt(node, ip+":80")
			if err != nil || out != "one" && out != "two" {
				return fmt.Errorf("from %s: %q, %w", node, out, err)
			}
			return nil
		})
	}
	// The API itself is a service.
	harness.Says(t, "connected", "-n", ns, "exec", "client", "--", "/hello", "dial", "kubernetes.default:443")
	// A Service with manual endpoints leads to a program outside the cluster.
	outside := harness.Wherry(t, "-n", "default", "get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[0].addresses[0].ip}")
	harness.Apply(t, ns, `
apiVersion: v1
kind: Service
metadata: {name: outside}
spec: {ports: [{port: 5432}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: outside}
subsets: [{addresses: [{ip: `+outside+`}], ports: [{port: 6443}]}]
`)
	harness.Eventually(t, func() error {
		if out, err := harness.TryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "dial", "outside:5432"); err != nil ||
			!strings.HasPrefix(out, "connected") {
			return fmt.Errorf("a service with Endpoints written by hand: %s, %w", out, err)
		}
		return nil
	})
	harness.Wherry(t, "-n", ns, "delete", "pod", "one", "two", "--now")
	fixture.AwaitEndpoints(t, ns, "pair")
	harness.Eventually(t, func() error {
		if out, err := harness.TryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "dial", "pair:80"); err != nil ||
			!took.MatchString(out) {
			return fmt.Errorf("dial a service whose pods were deleted: %s, %w", out, err)
		}
		return nil
	})
	harness.Wherry(t, "-n", ns, "delete", "service", "pair")
	harness.Eventually(t, func() error { // nodes apply a DNS change after a short delay
		if out, err := lookUp(t, ns, "pair."+ns+".svc.cluster.local.", "A"); !isNXDOMAIN(err) {
			return fmt.Errorf("look up a deleted service: %s, %w; want NXDOMAIN", out, err)
		}
		return nil
	})
}

// TestProbes checks that a container is restarted when its liveness probe fails, and
// gets no traffic while its readiness probe fails.
func TestProbes(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("lives", "n1", harness.BusyboxImage, "command: [sleep, '1000']",
		"livenessProbe: {exec: {command: [sh, -c, '! [ -e /tmp/ill ]']}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 2}")+
		harness.PodYAML("ready", "n2", harness.BusyboxImage, "command: [sleep, '1000']",
			"readinessProbe: {exec: {command: [test, -e, /tmp/ready]}, periodSeconds: 1, timeoutSeconds: 30}")+`
apiVersion: v1
kind: Service
metadata: {name: ready}
spec:
  selector: {app: ready}
  ports: [{port: 80}]
`)
	harness.AwaitReady(t, ns, "lives")
	fixture.AwaitEndpoints(t, ns, "ready")
	harness.Eventually(t, func() error { // wait for a failed probe before the pod becomes ready
		events, err := harness.TryWherry(t, "", "-n", ns, "get", "events")
		if err == nil && !strings.Contains(events, "Readiness probe failed") {
			err = fmt.Errorf("no event of a failed readiness probe:\n%s", events)
		}
		return err
	})
	harness.Wherry(t, "-n", ns, "exec", "ready", "--", "touch", "/tmp/ready")
	harness.AwaitReady(t, ns, "ready")
	fixture.AwaitEndpoints(t, ns, "ready", "ready")
	harness.Wherry(t, "-n", ns, "exec", "lives", "--", "touch", "/tmp/ill")
	harness.Wherry(t, "-n", ns, "wait", "pod/lives", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", "--timeout=230s")
	harness.AwaitReady(t, ns, "lives")
	for _, want := range []string{"Unhealthy", "Liveness probe failed", "Readiness probe failed", "Killing"} {
		harness.Says(t, want, "-n", ns, "get", "events")
	}
}

// TestHostPorts connects to host ports from the node itself, at its address and at 127.0.0.1.
func TestHostPorts(t *testing.T) {
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("open", "n1", harness.HelloImage, `args: [serve, "8080"]`,
		"ports: [{containerPort: 8080, hostPort: 8085}]")+
		harness.PodYAML("loopback", "n1", harness.HelloImage, `args: [serve, "8080"]`,
			"ports: [{containerPort: 8080, hostPort: 8086, hostIP: 127.0.0.1}]"))
	harness.AwaitReady(t, ns, "open", "loopback")
	own := strings.TrimSpace(harness.Wherry(t, "-n", ns, "get", "pod", "open", "-o", "jsonpath={.status.hostIP}"))
	for address, want := range map[string]string{own + ":8085": "open", "127.0.0.1:8085": "open", "127.0.0.1:8086": "loopback"} {
		awaitHostname(t, "n1", address, want)
	}
	if out, err := hostnameAt("n2", own+":8086"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("another machine connects to the port at 127.0.0.1: %q, %v; want a refusal", out, err)
	}
}

// TestLoadBalancer connects from another machine to a Service of type LoadBalancer, at the addresses of the
// nodes. A node on which a program begins to listen on the port is left out until the program ends.
func TestLoadBalancer(t *testing.T) {
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("web", "n2", harness.HelloImage, `args: [serve, "8080"]`)+`
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8087, targetPort: 8080}]}
`)
	addresses := func(nodes string) []string {
		return strings.Fields(harness.Wherry(t, "get", "nodes", nodes, "-o",
			`jsonpath={range .items[*]}{.status.addresses[?(@.type=="InternalIP")].address} {end}`))
	}
	balanced := func(want []string) {
		t.Helper()
		slices.Sort(want)
		harness.Eventually(t, func() error {
			out, err := harness.TryWherry(t, "", "-n", ns, "get", "service", "web", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}")
			if err == nil && !slices.Equal(strings.Fields(out), want) {
				err = fmt.Errorf("external addresses: %s, want %v", out, want)
			}
			return err
		})
	}
	all := addresses("--selector=kubernetes.io/os=linux")
	balanced(all)
	for _, a := range all {
		awaitHostname(t, testbed.Client, a+":8087", "web")
	}
	program, err := harness.Shared.Listen(t.Context(), "n1", "tcp", ":8087")
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	balanced(addresses("--selector=kubernetes.io/hostname!=n1"))
	harness.Says(t, "port 8087/TCP is used by a program or a host port on n1", "-n", ns, "get", "events")
	program.Close()
	balanced(all)
}

// TestNetworkPolicies checks that policies hold between the pods of different nodes, from a pod's first act on, and that a
// node may always probe its pods.
func TestNetworkPolicies(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: http}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {matchLabels: {app: closed}}, policyTypes: [Egress]}
---
`+harness.PodYAML("db", "n1", harness.HelloImage, `args: [serve, "8080"]`, "ports: [{name: http, containerPort: 8080}]",
		"readinessProbe: {httpGet: {path: /healthz, port: http}, timeoutSeconds: 30}")+
		harness.PodYAML("web", "n2", harness.HelloImage, "args: [sleep]")+
		harness.PodYAML("other", "n2", harness.HelloImage, "args: [sleep]"))
	harness.AwaitReady(t, ns, "db", "web", "other")
	db := harness.Wherry(t, "-n", ns, "get", "pod", "db", "-o", "jsonpath={.status.podIP}") + ":8080"
	harness.Apply(t, ns, harness.PodYAML("closed", "n2", harness.HelloImage, "args: [dial, '"+db+"']", "spec.restartPolicy: Never"))
	// Without its MAC address, other nodes would accept the node's pods from every machine.
	harness.Wherry(t, "wait", "node/n2", `--for=jsonpath={.metadata.annotations.wherry\.dev/mac-addresses}`, "--timeout=230s")
	dial := func(pod, want string) {
		t.Helper()
		harness.Eventually(t, func() error { // other nodes learn a pod's address after a short delay
			out, err := harness.TryWherry(t, "", "-n", ns, "exec", pod, "--", "/hello", "dial", db)
			if err == nil && !strings.Contains(out, want) {
				err = fmt.Errorf("%s dials the database: %s, want %s", pod, out, want)
			}
			return err
		})
	}
	dial("web", "connected after")
	dial("other", "i/o timeout after")
	harness.Wherry(t, "-n", ns, "wait", "pod/closed", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=230s")
	if out := harness.Wherry(t, "-n", ns, "logs", "closed"); !strings.Contains(out, "i/o timeout after") {
		t.Errorf("a pod that may not open connections: %s", out)
	}
	// A policy with many exceptions is applied. A policy that is too large allows nothing, and stops nothing else.
	var except []string
	for i := range 42 {
		except = append(except, fmt.Sprintf(`"10.%d.0.0/23"`, 2*i))
	}
	for name, rules := range map[string]string{
		"many": `{"from":[{"ipBlock":{"cidr":"10.0.0.0/8","except":[` + strings.Join(except, ",") + `]}}],"ports":[{"port":9}]}`,
		"wide": strings.Repeat(`,{"from":[{"namespaceSelector":{}}]}`, 40_000)[1:],
	} {
		policy := &networkingv1.NetworkPolicy{}
		policy.Name = name
		spec := `{"podSelector":{"matchLabels":{"app":"db"}},"ingress":[` + rules + `]}`
		if err := json.Unmarshal([]byte(spec), &policy.Spec); err != nil {
			t.Fatal(err)
		}
		harness.Created(t, harness.Kube(t, "").NetworkingV1().NetworkPolicies(ns).Create, policy)
	}
	if out := harness.Says(t, "/wide isolates its pods", "-n", ns, "get", "events"); strings.Contains(out, "networkpolicy/many") {
		t.Errorf("the policy with exceptions is not applied:\n%s", out)
	}
	harness.Apply(t, ns, harness.PodYAML("late", "n1", harness.HelloImage, "args: [sleep]"))
	harness.AwaitReady(t, ns, "late")
	dial("web", "connected after")
	harness.Wherry(t, "-n", ns, "delete", "networkpolicy", "db", "many", "wide")
	dial("other", "connected after")
}

// hostnameAt returns the host name that the hello program at an address reports to a client on a host.
func hostnameAt(host, address string) (string, error) {
	client := http.Client{Timeout: harness.Attempt, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return harness.Shared.Dial(ctx, host, network, address)
		},
	}}
	resp, err := client.Get("http://" + address + "/hostname")
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	out, err := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(out)), err
}

func awaitHostname(t *testing.T, host, address, want string) {
	t.Helper()
	harness.Eventually(t, func() error {
		if out, err := hostnameAt(host, address); err != nil || out != want {
			return fmt.Errorf("%s answers %q, %w", address, out, err)
		}
		return nil
	})
}
