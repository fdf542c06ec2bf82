package faults

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestHello runs the steps of `make demo`: it applies examples/hello.yaml, fetches the
// page by name from a pod on another node, kills the leader, scales the Deployment
// through another member, and fetches the page again.
func TestHello(t *testing.T) {
	harness.Breaks(t)
	manifests, err := os.ReadFile("../../examples/hello.yaml")
	if err != nil {
		t.Fatal(err)
	}
	harness.Apply(t, "demo", string(manifests))
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "namespace", "demo") })
	harness.Wherry(t, "-n", "demo", "rollout", "status", "deployment", "hello", "--timeout=230s")
	harness.Wherry(t, "-n", "demo", "wait", "--for=condition=Ready", "pod", "client", "--timeout=230s")
	ip := harness.Wherry(t, "-n", "demo", "get", "service", "hello", "-o", "jsonpath={.spec.clusterIP}")
	if got := strings.Fields(harness.Says(t, ip, "-n", "demo", "exec", "client", "--", "/hello", "lookup",
		"hello.demo.svc.cluster.local")); len(got) != 1 {
		t.Errorf("the name is %v", got)
	}
	checkPage(t)
	was := harness.Leader(t)
	if err := harness.Shared.Kill(t.Context(), was, ""); err != nil {
		t.Fatal(err)
	}
	begun := time.Now()
	survivor := harness.Members[0]
	if survivor == was {
		survivor = harness.Members[1]
	}
	harness.Says(t, "scaled", "--server", "https://"+survivor+":6443", "-n", "demo", "scale", "deployment", "hello", "--replicas=5")
	t.Logf("scaled through %s %v after %s was killed", survivor, time.Since(begun).Round(time.Millisecond), was)
	harness.Wherry(t, "-n", "demo", "rollout", "status", "deployment", "hello", "--timeout=230s")
	if got := harness.Wherry(t, "-n", "demo", "get", "deployment", "hello", "-o", "jsonpath={.status.readyReplicas}"); got != "5" {
		t.Errorf("%s ready replicas, want 5", got)
	}
	checkPage(t)
	harness.Replaced(t, was)
	harness.Says(t, "serving on", "-n", "demo", "logs", "deployment/hello")
}

// checkPage fetches the page from the client pod until pods on both nodes have
// responded. The client's node learns of their endpoints one after the other.
func checkPage(t *testing.T) {
	t.Helper()
	where := map[string]string{}
	for line := range strings.Lines(harness.Wherry(t, "-n", "demo", "get", "pods", "-l", "app=hello", "-o",
		`jsonpath={range .items[*]}{.metadata.name} {.spec.nodeName}{"\n"}{end}`)) {
		pod, node, _ := strings.Cut(strings.TrimSpace(line), " ")
		where[pod] = node
	}
	answered := map[string]bool{}
	harness.Eventually(t, func() error {
		page, err := harness.TryWherry(t, "", "-n", "demo", "exec", "client", "--", "/hello", "fetch",
			"http://hello.demo.svc.cluster.local/")
		if err != nil {
			return err
		}
		first, rest, _ := strings.Cut(page, "\n")
		node := where[strings.TrimPrefix(first, "hello from ")]
		if node == "" || strings.TrimSpace(rest) != "This page is served by Wherry." {
			t.Fatalf("page %q is from none of the pods %v", page, where)
		}
		answered[node] = true
		if len(answered) < len(harness.Nodes) {
			return fmt.Errorf("only %v answered, of %v", answered, where)
		}
		return nil
	})
}
