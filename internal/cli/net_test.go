package cli

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/network/netcheck"
)

const twoNodes = `{items: [
  {metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 10.0.0.1}]}},
  {metadata: {name: n2}, status: {addresses: [{type: InternalIP, address: 10.0.0.2}]}}]}`

// words returns the lines of a table, with single blanks between the cells.
func words(table string) []string {
	var lines []string
	for line := range strings.Lines(table) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

func TestNetServices(t *testing.T) {
	server := fixedAPI(t, http.StatusForbidden, map[string]string{
		"/api/v1/nodes": twoNodes,
		"/api/v1/nodes/n2/proxy/services": `
- {Address: "10.96.0.1:443", Protocol: tcp, Owner: default/web, Endpoints: ["10.0.0.1:80", "[fd00::2]:80"]}
- {Address: "10.96.0.10:53", Protocol: udp, Owner: default/dns}`,
	})
	want := []string{
		"NODE ADDRESS PORT OWNER ENDPOINTS",
		"n2 10.96.0.1 443/TCP default/web 10.0.0.1:80,[fd00::2]:80",
		"n2 10.96.0.10 53/UDP default/dns <none>",
	}
	for _, tt := range []struct{ name, node, err string }{
		{name: "one node", node: "n2"},
		{name: "a failing node hides no other", err: "node n1: "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			out, _, err := execute("", "net", "services", "--node="+tt.node, server)
			checkError(t, err, tt.err)
			checkEqual(t, "table", words(out), want)
		})
	}
}

// TestCheckNodes runs a check in which n1 claims to be n2, and n2 does not respond.
func TestCheckNodes(t *testing.T) {
	nodes := fixedAPI(t, http.StatusForbidden, map[string]string{
		"/api/v1/nodes": twoNodes,
		path.Join("/api/v1/nodes/n1/proxy", netcheck.TargetPath): `{Node: n2}`,
		path.Join("/api/v1/nodes/n1/proxy", netcheck.RunPath):    `[{Hop: DNS, To: kubernetes}]`,
	})
	kube, err := kubernetes.NewForConfig(&rest.Config{Host: strings.TrimPrefix(nodes, "--server=")})
	checkError(t, err, "")
	checks, err := checkNodes(t.Context(), kube, netcheck.Plan{Timeout: time.Minute})
	checkError(t, err, "")
	if len(checks) != 2 {
		t.Fatalf("checkNodes = %+v, want two checks", checks)
	}
	checkEqual(t, "name of the first node", checks[0].target.Node, "n1")
	checkEqual(t, "its results", checks[0].results, []netcheck.Result{{Hop: "DNS", To: "kubernetes"}})
	checkEqual(t, "addresses of the silent node", fmt.Sprint(checks[1].target.Addresses), "[10.0.0.2]")

	var out strings.Builder
	checkError(t, printChecks(&out, checks[:1]), "")
	checkError(t, printChecks(&out, checks), "1 of 2 probes failed")
	if want := "n2 API to node n2 " + string(netcheck.Failed); !strings.Contains(strings.Join(words(out.String()), "\n"), want) {
		t.Errorf("the table lacks %q:\n%s", want, &out)
	}
}
