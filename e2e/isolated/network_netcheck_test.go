package isolated

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestNetCheck causes one fault after the other. `wherry net check` must name the hop and the cause.
func TestNetCheck(t *testing.T) {
	t.Parallel()
	bed := harness.NewBedWith(t, testbed.Options{
		Name: "netcheck", Members: 1, Nodes: 2, NodeConfig: "dns-upstream: [" + harness.Upstream + "]\n",
	})
	d := &harness.Cluster{T: t, Bed: bed}
	fixture.ServeNames(t, bed)
	// Wait until the nodes of the new cluster know each other. After that, the first verdict counts.
	d.Soon(testbed.Client, "", "wherry", "net", "check")
	runNetCheck(d, 0, []string{`n1 +pod to pod +n2 \S+ +ok`, `n2 +service .* ok`, `n2 +DNS .* ok`, `n2 +outside +resolver .* ok`})
	runNetCheck(d, 1, []string{`n1 +outside .* FAILED: route: .* 192.0.2.77`}, "--outside=there.example.test:80")
	n2 := d.On(testbed.Client, "", "wherry", "get", "node", "n2", "-o",
		`jsonpath={.status.addresses[?(@.type=="InternalIP")].address}`)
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
			d := &harness.Cluster{T: t, Bed: bed}
			d.On(c.host, "", "sh", "-ec", c.do)
			defer d.On(c.host, "", "sh", "-ec", c.undo)
			runNetCheck(d, 1, c.rows)
		})
	}
	harness.Eventually(t, func() error {
		out, err := d.Try("n1", "", "ls", "/run/wherry/netns")
		if strings.Contains(out, "netcheck") {
			return fmt.Errorf("probe pods are left: %s", out)
		}
		return err
	})
}

// runNetCheck runs the check once, and expects the exit code and the rows. The timeout allows for a busy machine.
func runNetCheck(d *harness.Cluster, code int, rows []string, flags ...string) {
	d.Helper()
	out, err := d.Try(testbed.Client, "", append([]string{"wherry", "net", "check", "--timeout=10s"}, flags...)...)
	got := 0
	if exit, ok := errors.AsType[*testbed.ExitError](err); ok {
		got = exit.Code
	} else if err != nil {
		d.Fatal(err)
	}
	if got != code {
		d.Errorf("net check %q: exit code %d, want %d: %v\n%s", flags, got, code, err, out)
	}
	for _, row := range rows {
		if !regexp.MustCompile(row).MatchString(out) {
			d.Errorf("net check %q: no row matches %q:\n%s", flags, row, out)
		}
	}
}
