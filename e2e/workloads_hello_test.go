package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// TestHello runs the steps of `make demo`: it applies examples/hello.yaml, fetches the
// page by name from a pod on another node, kills the leader, scales the Deployment
// through another member, and fetches the page again.
func TestHello(t *testing.T) {
	breaks(t)
	manifests, err := os.ReadFile("../examples/hello.yaml")
	if err != nil {
		t.Fatal(err)
	}
	apply(t, "demo", string(manifests))
	t.Cleanup(func() { cleanUp(t, "", "delete", "namespace", "demo") })
	wherry(t, "-n", "demo", "rollout", "status", "deployment", "hello", "--timeout=230s")
	wherry(t, "-n", "demo", "wait", "--for=condition=Ready", "pod", "client", "--timeout=230s")
	ip := wherry(t, "-n", "demo", "get", "service", "hello", "-o", "jsonpath={.spec.clusterIP}")
	if got := strings.Fields(says(t, ip, "-n", "demo", "exec", "client", "--", "/hello", "lookup",
		"hello.demo.svc.cluster.local")); len(got) != 1 {
		t.Errorf("the name is %v", got)
	}
	checkPage(t)
	was := leader(t)
	if err := suite.Kill(t.Context(), was, ""); err != nil {
		t.Fatal(err)
	}
	begun := time.Now()
	survivor := members[0]
	if survivor == was {
		survivor = members[1]
	}
	says(t, "scaled", "--server", "https://"+survivor+":6443", "-n", "demo", "scale", "deployment", "hello", "--replicas=5")
	t.Logf("scaled through %s %v after %s was killed", survivor, time.Since(begun).Round(time.Millisecond), was)
	wherry(t, "-n", "demo", "rollout", "status", "deployment", "hello", "--timeout=230s")
	if got := wherry(t, "-n", "demo", "get", "deployment", "hello", "-o", "jsonpath={.status.readyReplicas}"); got != "5" {
		t.Errorf("%s ready replicas, want 5", got)
	}
	checkPage(t)
	replaced(t, was)
	says(t, "serving on", "-n", "demo", "logs", "deployment/hello")
}

// checkPage fetches the page from the client pod until pods on both nodes have
// responded. The client's node learns of their endpoints one after the other.
func checkPage(t *testing.T) {
	t.Helper()
	where := map[string]string{}
	for line := range strings.Lines(wherry(t, "-n", "demo", "get", "pods", "-l", "app=hello", "-o",
		`jsonpath={range .items[*]}{.metadata.name} {.spec.nodeName}{"\n"}{end}`)) {
		pod, node, _ := strings.Cut(strings.TrimSpace(line), " ")
		where[pod] = node
	}
	answered := map[string]bool{}
	eventually(t, func() error {
		page, err := tryWherry(t, "", "-n", "demo", "exec", "client", "--", "/hello", "fetch", "http://hello.demo.svc.cluster.local/")
		if err != nil {
			return err
		}
		first, rest, _ := strings.Cut(page, "\n")
		node := where[strings.TrimPrefix(first, "hello from ")]
		if node == "" || strings.TrimSpace(rest) != "This page is served by Wherry." {
			t.Fatalf("page %q is from none of the pods %v", page, where)
		}
		answered[node] = true
		if len(answered) < len(nodes) {
			return fmt.Errorf("only %v answered, of %v", answered, where)
		}
		return nil
	})
}
