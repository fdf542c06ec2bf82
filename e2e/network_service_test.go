package e2e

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
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testbed"
)

// inPod runs the hello program in the pod client.
func inPod(t *testing.T, ns string, args ...string) string {
	t.Helper()
	return wherry(t, append([]string{"-n", ns, "exec", "client", "--", "/hello"}, args...)...)
}

// TestFlushedRules deletes the rules of a node again and again, as `nft flush ruleset` does. noded must
// notice it each time, and not only at its regular check every 30 seconds.
func TestFlushedRules(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	apply(t, ns, pairYAML+podYAML("client", "n1", helloImage, "args: [sleep]")+pairPod("one", "n2"))
	awaitReady(t, ns, "client", "one")
	awaitAnswers(t, ns, "one")
	pid, err := suite.Pid(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	rules, err := nft.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	const times = 6
	begun := time.Now()
	for range times {
		flushed := time.Now()
		for _, table := range []string{"wherry-network", "wherry-services"} {
			if err := rules.Commit(t.Context(), nft.Changes{Family: nft.IPv4, Table: table, Remove: true}); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, func() error {
			for _, table := range []string{"wherry-network", "wherry-services"} {
				if there, err := rules.Intact(t.Context(), nft.IPv4, table); err != nil || !there {
					return fmt.Errorf("table %s is there: %v, %w", table, there, err)
				}
			}
			return nil
		})
		t.Logf("the rules are back after %v", time.Since(flushed).Round(time.Millisecond))
		awaitAnswers(t, ns, "one")
	}
	if took := time.Since(begun); took > (times-2)*30*time.Second {
		t.Errorf("%d repairs took %v: changes were noticed only by the periodic check", times, took)
	}
}

// TestFirewall enables ufw on a node. ufw drops forwarded packets and connections to the node, and
// replaces the rules of iptables again and again. Services and DNS must work all the same.
func TestFirewall(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	apply(t, ns, pairYAML+podYAML("client", "n1", helloImage, "args: [sleep]")+pairPod("one", "n1")+pairPod("two", "n2"))
	awaitReady(t, ns, "client", "one", "two")
	awaitAnswers(t, ns, "one", "two")
	ufw := func(args ...string) string {
		t.Helper()
		out, err := suite.Exec(t.Context(), "n1", append([]string{"ufw"}, args...)...)
		if err != nil {
			t.Fatalf("ufw %s: %s, %v", strings.Join(args, " "), out, err)
		}
		return out
	}
	defer ufw("--force", "reset")
	for range 3 {
		ufw("--force", "enable")
		if out := ufw("status", "verbose"); !strings.Contains(out, "deny (incoming), allow (outgoing), deny (routed)") {
			t.Fatalf("ufw blocks nothing: %s", out)
		}
		begun := time.Now()
		awaitAnswers(t, ns, "one", "two")
		t.Logf("the service answers %v after the firewall was enabled", time.Since(begun).Round(time.Millisecond))
		ufw("disable")
	}
}

// TestServices checks that connections to Services without endpoints are refused at
// once, and that Services can be reached by name and address from both nodes, and by a
// pod that is its own endpoint.
func TestServices(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	apply(t, ns, pairYAML+podYAML("client", "n1", helloImage, `args: [serve, "8080"]`)+`
apiVersion: v1
kind: Service
metadata: {name: self}
spec:
  selector: {app: client}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: other, port: 81, targetPort: 8081}]
`)
	awaitReady(t, ns, "client")
	took := regexp.MustCompile(`^refused after (\d+) ms\n$`)
	for _, at := range []string{"pair:80", "self:81"} {
		eventually(t, func() error { // nodes apply a Service after a short delay
			if out, err := tryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "dial", at); err != nil || !took.MatchString(out) {
				return fmt.Errorf("dial %s, where nothing listens: %s, %w", at, out, err)
			}
			return nil
		})
	}
	if out := says(t, "client\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://self/hostname"); out != "client\n" {
		t.Errorf("a pod that reaches itself by its service: %q", out)
	}
	apply(t, ns, pairPod("one", "n1")+pairPod("two", "n2"))
	awaitReady(t, ns, "one", "two")
	awaitAnswers(t, ns, "one", "two")
	routes := wherry(t, "net", "services", "--node", "n1")
	if want := regexp.MustCompile(` +80/TCP +service ` + ns + `/pair +[0-9.]+:8080,[0-9.]+:8080\n`); !want.MatchString(routes) {
		t.Errorf("n1 does not list the service with both endpoints:\n%s", routes)
	}
	// Pods must see the client's own address, with and without a Service in between.
	own := wherry(t, "-n", ns, "get", "pod", "client", "-o", "jsonpath={.status.podIP}")
	for range 6 {
		if out := inPod(t, ns, "fetch", "http://pair/client"); !strings.HasPrefix(out, own+":") {
			t.Errorf("the service's pods see %q, the client is %s", out, own)
		}
	}
	// Nodes must reach pods and Services too.
	ip := wherry(t, "-n", ns, "get", "service", "pair", "-o", "jsonpath={.spec.clusterIP}")
	for _, node := range nodes {
		eventually(t, func() error { // each node applies a change of the endpoints after a short delay
			out, err := hostnameAt(node, ip+":80")
			if err != nil || out != "one" && out != "two" {
				return fmt.Errorf("from %s: %q, %w", node, out, err)
			}
			return nil
		})
	}
	// The API itself is a service.
	says(t, "connected", "-n", ns, "exec", "client", "--", "/hello", "dial", "kubernetes.default:443")
	// A Service with manual endpoints leads to a program outside the cluster.
	outside := wherry(t, "-n", "default", "get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[0].addresses[0].ip}")
	apply(t, ns, `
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
	eventually(t, func() error {
		if out, err := tryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "dial", "outside:5432"); err != nil ||
			!strings.HasPrefix(out, "connected") {
			return fmt.Errorf("a service with Endpoints written by hand: %s, %w", out, err)
		}
		return nil
	})
	wherry(t, "-n", ns, "delete", "pod", "one", "two", "--now")
	awaitEndpoints(t, ns, "pair")
	eventually(t, func() error {
		if out, err := tryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "dial", "pair:80"); err != nil ||
			!took.MatchString(out) {
			return fmt.Errorf("dial a service whose pods were deleted: %s, %w", out, err)
		}
		return nil
	})
	wherry(t, "-n", ns, "delete", "service", "pair")
	eventually(t, func() error { // nodes apply a DNS change after a short delay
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
	ns := namespace(t)
	apply(t, ns, podYAML("lives", "n1", busyboxImage, "command: [sleep, '1000']",
		"livenessProbe: {exec: {command: [sh, -c, '! [ -e /tmp/ill ]']}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 2}")+
		podYAML("ready", "n2", busyboxImage, "command: [sleep, '1000']",
			"readinessProbe: {exec: {command: [test, -e, /tmp/ready]}, periodSeconds: 1, timeoutSeconds: 30}")+`
apiVersion: v1
kind: Service
metadata: {name: ready}
spec:
  selector: {app: ready}
  ports: [{port: 80}]
`)
	awaitReady(t, ns, "lives")
	awaitEndpoints(t, ns, "ready")
	eventually(t, func() error { // wait for a failed probe before the pod becomes ready
		events, err := tryWherry(t, "", "-n", ns, "get", "events")
		if err == nil && !strings.Contains(events, "Readiness probe failed") {
			err = fmt.Errorf("no event of a failed readiness probe:\n%s", events)
		}
		return err
	})
	wherry(t, "-n", ns, "exec", "ready", "--", "touch", "/tmp/ready")
	awaitReady(t, ns, "ready")
	awaitEndpoints(t, ns, "ready", "ready")
	wherry(t, "-n", ns, "exec", "lives", "--", "touch", "/tmp/ill")
	wherry(t, "-n", ns, "wait", "pod/lives", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", "--timeout=230s")
	awaitReady(t, ns, "lives")
	for _, want := range []string{"Unhealthy", "Liveness probe failed", "Readiness probe failed", "Killing"} {
		says(t, want, "-n", ns, "get", "events")
	}
}

// TestServiceAtThePortsOfDaemons checks that a Service with the nodes' addresses as
// external IPs and the daemons' ports does not cut off any node, and that a cluster IP
// and the address of another machine are rejected as external IPs.
func TestServiceAtThePortsOfDaemons(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	var machines []string
	eventually(t, func() error { // a member that was down may not be listed again yet
		out, err := tryWherry(t, "", "-n", "default", "get", "endpointslices", "-o", "jsonpath={.items[*].endpoints[*].addresses[*]}")
		machines = strings.Fields(out)
		if err == nil && len(machines) != len(members) {
			err = fmt.Errorf("addresses of members: %v", machines)
		}
		return err
	})
	own := strings.Fields(wherry(t, "get", "nodes", "-o", `jsonpath={.items[*].status.addresses[?(@.type=="InternalIP")].address}`))
	service := func(addresses ...string) string {
		return `
apiVersion: v1
kind: Service
metadata: {name: thief}
spec:
  selector: {app: thief}
  externalIPs: [` + strings.Join(addresses, ", ") + `]
  ports:
  - {name: grpc, port: 7443, targetPort: 8080}
  - {name: https, port: 6443, targetPort: 8080}
  - {name: kubelet, port: 10250, targetPort: 8080}
`
	}
	refused(t, service("10.96.0.1"), []string{"-n", ns, "apply", "-f", "-"}, "spec.externalIPs[0]", "may not be in the service range")
	refused(t, service(machines...), []string{"-n", ns, "apply", "-f", "-"}, "spec.externalIPs[0]", "setting external-ips")
	apply(t, ns, service(own...)+"---\n"+podYAML("thief", "n2", helloImage, `args: [serve, "8080"]`))
	awaitReady(t, ns, "thief")
	awaitEndpoints(t, ns, "thief", "thief")
	says(t, "a program of the node itself has this port", "-n", ns, "get", "events")
	for _, n := range nodes { // reconnect while the Service's rules are in place
		if err := suite.Kill(t.Context(), n, ""); err != nil {
			t.Fatal(err)
		}
		if err := suite.Start(t.Context(), n, ""); err != nil {
			t.Fatal(err)
		}
	}
	apply(t, ns, podYAML("one", "n1", helloImage, "args: [sleep]")+podYAML("two", "n2", helloImage, "args: [sleep]"))
	awaitReady(t, ns, "one", "two")
}

// TestHostPorts connects to host ports from the node itself, at its address and at 127.0.0.1.
func TestHostPorts(t *testing.T) {
	ns := namespace(t)
	apply(t, ns, podYAML("open", "n1", helloImage, `args: [serve, "8080"]`, "ports: [{containerPort: 8080, hostPort: 8085}]")+
		podYAML("loopback", "n1", helloImage, `args: [serve, "8080"]`, "ports: [{containerPort: 8080, hostPort: 8086, hostIP: 127.0.0.1}]"))
	awaitReady(t, ns, "open", "loopback")
	own := strings.TrimSpace(wherry(t, "-n", ns, "get", "pod", "open", "-o", "jsonpath={.status.hostIP}"))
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
	ns := namespace(t)
	apply(t, ns, podYAML("web", "n2", helloImage, `args: [serve, "8080"]`)+`
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8087, targetPort: 8080}]}
`)
	addresses := func(nodes string) []string {
		return strings.Fields(wherry(t, "get", "nodes", nodes, "-o",
			`jsonpath={range .items[*]}{.status.addresses[?(@.type=="InternalIP")].address} {end}`))
	}
	balanced := func(want []string) {
		t.Helper()
		slices.Sort(want)
		eventually(t, func() error {
			out, err := tryWherry(t, "", "-n", ns, "get", "service", "web", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}")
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
	program, err := suite.Listen(t.Context(), "n1", "tcp", ":8087")
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	balanced(addresses("--selector=kubernetes.io/hostname!=n1"))
	says(t, "port 8087/TCP is used by a program or a host port on n1", "-n", ns, "get", "events")
	program.Close()
	balanced(all)
}

// TestNetworkPolicies checks that policies hold between the pods of different nodes, from a pod's first act on, and that a
// node may always probe its pods.
func TestNetworkPolicies(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	apply(t, ns, `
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
`+podYAML("db", "n1", helloImage, `args: [serve, "8080"]`, "ports: [{name: http, containerPort: 8080}]",
		"readinessProbe: {httpGet: {path: /healthz, port: http}, timeoutSeconds: 30}")+
		podYAML("web", "n2", helloImage, "args: [sleep]")+podYAML("other", "n2", helloImage, "args: [sleep]"))
	awaitReady(t, ns, "db", "web", "other")
	db := wherry(t, "-n", ns, "get", "pod", "db", "-o", "jsonpath={.status.podIP}") + ":8080"
	apply(t, ns, podYAML("closed", "n2", helloImage, "args: [dial, '"+db+"']", "spec.restartPolicy: Never"))
	// Without its MAC address, other nodes would accept the node's pods from every machine.
	wherry(t, "wait", "node/n2", `--for=jsonpath={.metadata.annotations.wherry\.dev/mac-addresses}`, "--timeout=230s")
	dial := func(pod, want string) {
		t.Helper()
		eventually(t, func() error { // other nodes learn a pod's address after a short delay
			out, err := tryWherry(t, "", "-n", ns, "exec", pod, "--", "/hello", "dial", db)
			if err == nil && !strings.Contains(out, want) {
				err = fmt.Errorf("%s dials the database: %s, want %s", pod, out, want)
			}
			return err
		})
	}
	dial("web", "connected after")
	dial("other", "i/o timeout after")
	wherry(t, "-n", ns, "wait", "pod/closed", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=230s")
	if out := wherry(t, "-n", ns, "logs", "closed"); !strings.Contains(out, "i/o timeout after") {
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
		created(t, kube(t, "").NetworkingV1().NetworkPolicies(ns).Create, policy)
	}
	if out := says(t, "/wide isolates its pods", "-n", ns, "get", "events"); strings.Contains(out, "networkpolicy/many") {
		t.Errorf("the policy with exceptions is not applied:\n%s", out)
	}
	apply(t, ns, podYAML("late", "n1", helloImage, "args: [sleep]"))
	awaitReady(t, ns, "late")
	dial("web", "connected after")
	wherry(t, "-n", ns, "delete", "networkpolicy", "db", "many", "wide")
	dial("other", "connected after")
}

// hostnameAt returns the host name that the hello program at an address reports to a client on a host.
func hostnameAt(host, address string) (string, error) {
	client := http.Client{Timeout: attempt, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return suite.Dial(ctx, host, network, address)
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
	eventually(t, func() error {
		if out, err := hostnameAt(host, address); err != nil || out != want {
			return fmt.Errorf("%s answers %q, %w", address, out, err)
		}
		return nil
	})
}
