package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// TestNetCheck causes one fault after the other. `wherry net check` must name the hop and the cause.
func TestNetCheck(t *testing.T) {
	breaks(t)
	serveNames(t, suite.Testbed)
	sh := func(t *testing.T, host, script string) {
		t.Helper()
		if out, err := suite.Exec(t.Context(), host, "sh", "-ec", script); err != nil {
			t.Fatalf("%s: %s, %v", script, out, err)
		}
	}
	n2 := wherry(t, "get", "node", "n2", "-o", `jsonpath={.status.addresses[?(@.type=="InternalIP")].address}`)
	n2 = strings.Fields(n2)[0]
	for _, c := range []struct {
		name, host, do, undo string
		rows                 []string
	}{
		{"firewall", "n2", "iptables -t mangle -A FORWARD -i eth0 -j DROP", "iptables -t mangle -F FORWARD", []string{
			`n1 +node to node +n2 \S+ +ok`, `n1 +pod to pod +n2 \S+ +FAILED: firewall`, `n2 +pod to pod +n2 \S+ +ok`,
			`n2 +service .* FAILED: firewall`, `n2 +outside .* FAILED: firewall`,
		}},
		{"MTU", "n1", "ip link set eth0 mtu 9000", "ip link set eth0 mtu 1500", []string{ // the switch stays at 1500
			`n1 +node to node +n2 \S+ +FAILED: MTU: it is 9000`, `n2 +node to node +n1 \S+ +ok`,
		}},
		{"duplicate address", testbed.Client, "ip address add " + n2 + " dev eth0", "ip address flush dev eth0 to " + n2, []string{
			`n1 +own address +\S+ +ok`, regexp.QuoteMeta(n2) + ` +FAILED: duplicate address`,
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			sh(t, c.host, c.do)
			defer sh(t, c.host, c.undo)
			awaitNetCheck(t, 1, c.rows)
		})
	}
	for _, host := range append([]string{"n1"}, members...) {
		sh(t, host, "ip neighbour flush to "+n2)
	}
	awaitNetCheck(t, 0, []string{`n1 +pod to pod +n2 \S+ +ok`, `n2 +service .* ok`, `n2 +DNS .* ok`, `n2 +outside +resolver .* ok`})
	awaitNetCheck(t, 1, []string{`n1 +outside .* FAILED: route: .* 192.0.2.77`}, "--outside=there.example.test:80")
	eventually(t, func() error {
		out, err := suite.Exec(t.Context(), "n1", "ls", "/run/wherry/netns")
		if strings.Contains(out, "netcheck") {
			return fmt.Errorf("probe pods are left: %s", out)
		}
		return err
	})
}

// awaitNetCheck repeats the check until it has the exit code and the rows. On a busy machine probes time
// out, so each attempt gives them more time.
func awaitNetCheck(t *testing.T, code int, rows []string, flags ...string) {
	t.Helper()
	timeout := 250
	eventually(t, func() error {
		timeout = min(2*timeout, 8000)
		out, err := tryWherry(t, "", append([]string{"net", "check", fmt.Sprintf("--timeout=%dms", timeout)}, flags...)...)
		if exit, ok := errors.AsType[*testbed.ExitError](err); (err != nil || code != 0) && (!ok || exit.Code != code) {
			return fmt.Errorf("want exit code %d, got %w:\n%s", code, err, out)
		}
		for _, row := range rows {
			if !regexp.MustCompile(row).MatchString(out) {
				return fmt.Errorf("no row matches %q:\n%s", row, out)
			}
		}
		return nil
	})
}
