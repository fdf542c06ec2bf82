package isolated

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// useAutomaticAddress removes the configured address of a host's daemon and restarts it, so that
// the daemon determines the machine's address by itself, as it does by default.
func useAutomaticAddress(d *harness.Cluster, host, daemon string) {
	d.Helper()
	file := "/etc/wherry/" + daemon + ".yaml"
	b, err := d.Bed.ReadFile(host, file)
	if err != nil {
		d.Fatal(err)
	}
	var keep []string
	for line := range strings.Lines(string(b)) {
		if !strings.HasPrefix(line, "advertise-address:") {
			keep = append(keep, line)
		}
	}
	err = errors.Join(
		d.Bed.Stop(d.Context(), host, ""),
		d.Bed.WriteFile(host, file, []byte(strings.Join(keep, "")), 0o600),
		d.Bed.Start(d.Context(), host, ""))
	if err != nil {
		d.Fatal(err)
	}
}

// awaitExit waits until a host's daemon has exited by itself, which is when the service
// manager would restart it.
func awaitExit(d *harness.Cluster, host string) {
	d.Helper()
	harness.Eventually(d, func() error {
		all, err := d.Bed.Status(d.Context())
		for _, h := range all {
			for _, daemon := range h.Daemons {
				if h.Name == host && daemon.Running {
					return fmt.Errorf("the daemon of %s still uses its old address as process %d", host, daemon.Pid)
				}
			}
		}
		return err
	})
}

// AwaitSessions waits until the API server reaches the nodes through their sessions.
func awaitSessions(d *harness.Cluster, nodes ...string) {
	d.Helper()
	for _, n := range nodes {
		harness.Eventually(d, func() error {
			out, err := d.Try(testbed.Client, "", "wherry", "get", "--raw", "/api/v1/nodes/"+n+"/proxy/healthz")
			if err == nil && out != "ok" {
				err = fmt.Errorf("%s says %q", n, out)
			}
			return err
		})
	}
}

// TestNewAddress gives the only controld a new address, as a DHCP server may do. The
// node on the same machine, the node on another machine, and administrators on both
// must find it again.
func TestNewAddress(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.OwnBed(t, "address", 1, 1, "")}
	useAutomaticAddress(d, "c1", "controld")
	// A node on the controld's machine.
	token := d.Soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "node")
	d.On("c1", token, "sh", "-c", "umask 077; cat >/run/token; noded join 127.0.0.1:7443 --name c1 --token-file /run/token")
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	run := func() {
		go func() { _, err := d.Within(ctx, "c1", "", "noded"); ended <- err }()
	}
	run()
	defer func() { stop(); _ = <-ended }()
	awaitSessions(d, "c1", "n1")
	d.Says("c1", "[c1]", "wherry", "get", "nodes", "-l", "node-role.kubernetes.io/control-plane", "-o",
		"jsonpath=[{.items[*].metadata.name}]")

	if err := d.Bed.Renumber(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	awaitExit(d, "c1")
	d.Start("c1")
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "; the daemon must restart") { // the node's address has changed too
		t.Errorf("noded ended with %v, want an error about its new address", err)
	}
	run()
	awaitSessions(d, "c1", "n1")
	d.Says("c1", "10.99.17.1", "wherry", "get", "nodes", "-o", "wide")
	d.Says("c1", "10.99.17.1:7443", "wherry", "cluster", "members")
	other := d.Soon("c1", "", "wherry", "cluster", "kubeconfig")
	d.Soon(testbed.Client, other, "sh", "-c", "umask 077; cat >/run/other; wherry --kubeconfig /run/other get nodes")
}

// TestMostMembersGetNewAddresses gives the controlds new addresses at the same moment,
// as a new router with another range does: first all of them, then two of three. No
// member is reached where the Raft configuration lists it, so they must find each other
// by name, elect a leader, and correct the configuration.
func TestMostMembersGetNewAddresses(t *testing.T) {
	bed := harness.OwnBed(t, "moves", 3, 1, "")
	for _, c := range harness.Members {
		useAutomaticAddress(&harness.Cluster{T: t, Bed: bed}, c, "controld")
	}
	for _, moving := range [][]string{harness.Members, harness.Members[1:]} {
		name := fmt.Sprint(len(moving))
		t.Run(name, func(t *testing.T) {
			d := &harness.Cluster{T: t, Bed: bed}
			d.Connect()
			d.Written("before-" + name)
			for _, c := range moving {
				if err := bed.Renumber(t.Context(), c); err != nil {
					t.Fatal(err)
				}
			}
			for _, c := range moving {
				awaitExit(d, c)
			}
			for _, c := range moving {
				if err := bed.Launch(t.Context(), c, ""); err != nil {
					t.Fatal(err)
				}
			}
			d.Connect() // the client looks for the controlds at their new addresses
			d.Written("after-" + name)
			d.Soon(testbed.Client, "", "wherry", "get", "configmap", "before-"+name)
			awaitMemberAddresses(d)
			awaitSessions(d, "n1")
			kubeconfig := d.Soon("c1", "", "wherry", "cluster", "kubeconfig")
			d.Soon(testbed.Client, kubeconfig, "sh", "-c", "umask 077; cat >/run/other; wherry --kubeconfig /run/other get nodes")
		})
	}
}

// awaitMemberAddresses waits until every member is Ready at its present address.
func awaitMemberAddresses(d *harness.Cluster) {
	d.Helper()
	machines, err := d.Bed.Machines()
	if err != nil {
		d.Fatal(err)
	}
	harness.Eventually(d, func() error {
		out, err := d.Try(testbed.Client, "", "wherry", "cluster", "members")
		if err != nil {
			return err
		}
		for _, m := range machines {
			if m.Role == testbed.RoleMember && !strings.Contains(out, m.Address.String()+":7443") {
				return fmt.Errorf("%s is at %s, and the members are\n%s", m.Name, m.Address, out)
			}
		}
		if strings.Contains(out, "NotReady") {
			return fmt.Errorf("the members are\n%s", out)
		}
		return nil
	})
}
