package isolated

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const familiesYAML = `
apiVersion: v1
kind: ConfigMap
metadata: {name: wherry, namespace: kube-system}
data: {load-balancer-addresses: "10.99.9.1-10.99.9.2,fd00:99::9:1"}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, ipFamilyPolicy: PreferDualStack, selector: {role: web}, ports: [{port: 8080}]}
---
`

// toolsYAML serves the client host's registry and resolver at an address of the pool. toolsConfig makes the nodes use them.
const (
	toolsYAML = `
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: tools, labels: {kubernetes.io/service-name: tools}}
addressType: IPv4
endpoints: [{addresses: [10.98.0.2]}]
ports: [{name: registry, port: 5000}, {name: dns, port: 5353, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: tools}
spec: {type: LoadBalancer, loadBalancerIP: 10.99.9.2, ports: [{name: registry, port: 5000}, {name: dns, port: 53, protocol: UDP}]}
`
	toolsConfig = "  10.99.9.2:5000:\n    plain-http: true\ndns-upstream: [10.99.9.2:53]\n"
)

// TestDualStack runs pods and a load balancer with both address families.
func TestDualStack(t *testing.T) {
	d := familiesBed(t, testbed.DualStack, toolsConfig)
	holderUsesItsAddress(d)
	d.Says(testbed.Client, "10.99.2.1 fd00:99::2:1 n1", "wherry", "get", "node", "n1", "-o", "jsonpath={.status.addresses[*].address}")
	d.Says(testbed.Client, "10.96.", inClient("lookup", "web", "A")...)
	checkIPv6(d)
	open := append(spreadConnections(d, "10.99.9.1:8080", "10.98.0.2:"), spreadConnections(d, "[fd00:99::9:1]:8080", "[fd00:98::2]:")...)
	for _, node := range harness.Nodes {
		if err := errors.Join(d.Bed.Stop(t.Context(), node, testbed.Noded), d.Bed.Start(t.Context(), node, testbed.Noded)); err != nil {
			t.Fatal(err)
		}
		d.Says(testbed.Client, "fd00:99::9:1", "wherry", "net", "services", "--node", node)
	}
	continues := func(cause string) {
		for _, c := range open {
			if _, _, err := fixture.Exchange(c, harness.Patience); err != nil {
				t.Errorf("%s has broken a connection: %v", cause, err)
			}
		}
	}
	continues("a restart of noded")
	// The connections to a pod that terminates continue, also if its node holds the address and has no other pod.
	holder := addressHolder(d, "10.99.9.1")
	pod := map[string]string{"n1": "a", "n2": "b"}[holder]
	d.Wherry("", "delete", "pod", pod, "--grace-period=3600", "--wait=false")
	harness.Eventually(t, func() error {
		for range 20 {
			c, err := d.Bed.Dial(t.Context(), testbed.Client, "tcp", "10.99.9.1:8080")
			if err != nil {
				return err
			}
			defer c.Close()
			if got, _, err := fixture.Exchange(c, harness.Attempt); got == pod || err != nil {
				return errors.Join(errors.New("the terminating pod gets new connections"), err)
			}
		}
		return nil
	})
	continues("the deletion of a pod")
}

// TestIPv6Only runs pods, a load balancer and a policy on machines that have no IPv4 address.
func TestIPv6Only(t *testing.T) {
	d := familiesBed(t, testbed.IPv6, "")
	checkIPv6(d)
	spreadConnections(d, "[fd00:99::9:1]:8080", "[fd00:98::2]:")
	d.Wherry(`{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "web"},
		"spec": {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}}`, "apply", "-f", "-")
	harness.Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c, err := d.Bed.Dial(ctx, testbed.Client, "tcp", "n2:8090")
		if err == nil {
			return errors.Join(errors.New("the policy admits other machines"), c.Close())
		}
		if timeout := net.Error(nil); errors.As(err, &timeout) && timeout.Timeout() { // a policy drops packets
			return nil
		}
		return err
	})
	d.Says(testbed.Client, "connected", inClient("dial", "[fd00:99::2:2]:8090")...)
}

// familiesBed creates a cluster with the pods a and client on n1, and b on n2.
func familiesBed(t *testing.T, f testbed.Families, config string) *harness.Cluster {
	t.Parallel()
	d := &harness.Cluster{T: t, Bed: harness.NewBedWith(t, testbed.Options{Name: string(f), Members: 1, Nodes: 2, Families: f,
		NodeConfig: config})}
	file := filepath.Join(t.TempDir(), "images.tar")
	if err := errors.Join(testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{harness.HelloImage: harness.Hello}),
		d.Bed.Load(t.Context(), file)); err != nil {
		t.Fatal(err)
	}
	server := []string{"args: [answer]", "ports: [{containerPort: 8080, hostPort: 8090}]"}
	d.Wherry(familiesYAML+harness.PodYAML("a", "n1", harness.HelloImage, server...)+
		harness.PodYAML("b", "n2", harness.HelloImage, server...)+
		harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]"), "apply", "-f", "-")
	d.Wherry("", "label", "pod", "a", "b", "role=web")
	d.Soon(testbed.Client, "", "wherry", "wait", "--for=condition=Ready", "pod", "--all")
	return d
}

// holderUsesItsAddress checks that noded pulls an image and resolves a name through a pool address that its own node holds.
func holderUsesItsAddress(d *harness.Cluster) {
	registry := testimage.NewRegistry()
	if err := registry.Push("hello:1", harness.Hello); err != nil {
		d.Fatal(err)
	}
	d.Cleanup(harness.Must(harness.ServeRegistry(d.Context(), d.Bed, registry))(d.T))
	fixture.ServeNames(d.T, d.Bed)
	d.Wherry(toolsYAML, "apply", "-f", "-")
	pod := harness.PodYAML("puller", addressHolder(d, "10.99.9.2"), "10.99.9.2:5000/hello:1", "args: [sleep]")
	d.Wherry(pod, "apply", "-f", "-")
	d.Says(testbed.Client, "192.0.2.77", "wherry", "exec", "puller", "--", "/hello", "lookup", "there.example.test.", "A")
}

func inClient(args ...string) []string {
	return append([]string{"wherry", "exec", "client", "--", "/hello"}, args...)
}

func checkIPv6(d *harness.Cluster) {
	d.Says(testbed.Client, "n2 fd00:244:", "wherry", "net", "check")
	d.Says(testbed.Client, "fd00:244:", inClient("lookup", "client")...)
	d.Says(testbed.Client, "gitVersion", inClient("api", "/version")...)
	service := strings.TrimSpace(d.Soon(testbed.Client, "", inClient("lookup", "web", "AAAA")...))
	d.Says(testbed.Client, "connected", inClient("dial", net.JoinHostPort(service, "8080"))...)
	fixture.ConnectTo(d.T, d.Bed, testbed.Client, "[fd00:99::2:2]:8090", "b")
}

// spreadConnections returns connections through a load balancer to the pods of both nodes. They must see the client's address.
func spreadConnections(d *harness.Cluster, address, client string) (open []net.Conn) {
	for _, pod := range []string{"a", "b"} {
		c := fixture.ConnectTo(d.T, d.Bed, testbed.Client, address, pod)
		if _, seen, err := fixture.Exchange(c, harness.Patience); !strings.HasPrefix(seen, client) {
			d.Errorf("pod %s sees the client as %q: %v", pod, seen, err)
		}
		open = append(open, c)
	}
	return open
}
