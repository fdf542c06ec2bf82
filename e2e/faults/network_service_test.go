package faults

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// TestFlushedRules deletes the rules of a node again and again, as `nft flush ruleset` does. noded must
// notice it each time, and not only at its regular check every 30 seconds.
func TestFlushedRules(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]")+fixture.PairPod("one", "n2"))
	harness.AwaitReady(t, ns, "client", "one")
	fixture.AwaitAnswers(t, ns, "one")
	pid, err := harness.Shared.Pid(t.Context(), "n1")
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
		harness.Eventually(t, func() error {
			for _, table := range []string{"wherry-network", "wherry-services"} {
				if there, err := rules.Intact(t.Context(), nft.IPv4, table); err != nil || !there {
					return fmt.Errorf("table %s is there: %v, %w", table, there, err)
				}
			}
			return nil
		})
		t.Logf("the rules are back after %v", time.Since(flushed).Round(time.Millisecond))
		fixture.AwaitAnswers(t, ns, "one")
	}
	if took := time.Since(begun); took > (times-2)*30*time.Second {
		t.Errorf("%d repairs took %v: changes were noticed only by the periodic check", times, took)
	}
}

// TestFirewall enables ufw on a node. ufw drops forwarded packets and connections to the node, and
// replaces the rules of iptables again and again. Services and DNS must work all the same.
func TestFirewall(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]")+fixture.PairPod("one", "n1")+
		fixture.PairPod("two", "n2"))
	harness.AwaitReady(t, ns, "client", "one", "two")
	fixture.AwaitAnswers(t, ns, "one", "two")
	ufw := func(args ...string) {
		t.Helper()
		out, err := harness.Shared.Exec(t.Context(), "n1", append([]string{"ufw"}, args...)...)
		if err != nil {
			t.Fatalf("ufw %s: %s, %v", strings.Join(args, " "), out, err)
		}
	}
	defer ufw("--force", "reset")
	for range 3 {
		ufw("--force", "enable")
		// `ufw status` shows the policy for forwarding only while ip_forward is 1.
		out, err := harness.Shared.Exec(t.Context(), "n1", "iptables", "-S")
		if err != nil || !strings.Contains(out, "-P INPUT DROP") || !strings.Contains(out, "-P FORWARD DROP") {
			t.Fatalf("ufw blocks nothing: %s, %v", out, err)
		}
		begun := time.Now()
		fixture.AwaitAnswers(t, ns, "one", "two")
		t.Logf("the service answers %v after the firewall was enabled", time.Since(begun).Round(time.Millisecond))
		ufw("disable")
	}
}

// TestServiceAtThePortsOfDaemons checks that a Service with the nodes' addresses as
// external IPs and the daemons' ports does not cut off any node, and that a cluster IP
// and the address of another machine are rejected as external IPs.
func TestServiceAtThePortsOfDaemons(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	var machines []string
	harness.Eventually(t, func() error { // a member that was down may not be listed again yet
		out, err := harness.TryWherry(t, "", "-n", "default", "get", "endpointslices", "-o",
			"jsonpath={.items[*].endpoints[*].addresses[*]}")
		machines = strings.Fields(out)
		if err == nil && len(machines) != len(harness.Members) {
			err = fmt.Errorf("addresses of members: %v", machines)
		}
		return err
	})
	own := strings.Fields(harness.Wherry(t, "get", "nodes", "-o", `jsonpath={.items[*].status.addresses[?(@.type=="InternalIP")].address}`))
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
	harness.Refused(t, service("10.96.0.1"), []string{"-n", ns, "apply", "-f", "-"}, "spec.externalIPs[0]",
		"may not be in the service range")
	harness.Refused(t, service(machines...), []string{"-n", ns, "apply", "-f", "-"}, "spec.externalIPs[0]", "setting external-ips")
	harness.Apply(t, ns, service(own...)+"---\n"+harness.PodYAML("thief", "n2", harness.HelloImage, `args: [serve, "8080"]`))
	harness.AwaitReady(t, ns, "thief")
	fixture.AwaitEndpoints(t, ns, "thief", "thief")
	harness.Says(t, "a program of the node itself has this port", "-n", ns, "get", "events")
	for _, n := range harness.Nodes { // reconnect while the Service's rules are in place
		if err := harness.Shared.Kill(t.Context(), n, ""); err != nil {
			t.Fatal(err)
		}
		if err := harness.Shared.Start(t.Context(), n, ""); err != nil {
			t.Fatal(err)
		}
	}
	harness.Apply(t, ns, harness.PodYAML("one", "n1", harness.HelloImage, "args: [sleep]")+
		harness.PodYAML("two", "n2", harness.HelloImage, "args: [sleep]"))
	harness.AwaitReady(t, ns, "one", "two")
}
