package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// automatic removes the configured address of a host's daemon and restarts it, so that
// the daemon determines the machine's address by itself, as it does by default.
func (d *disaster) automatic(host, daemon string) {
	d.Helper()
	file := "/etc/wherry/" + daemon + ".yaml"
	b, err := d.bed.ReadFile(host, file)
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
		d.bed.Stop(d.Context(), host, ""),
		d.bed.WriteFile(host, file, []byte(strings.Join(keep, "")), 0o600),
		d.bed.Start(d.Context(), host, ""))
	if err != nil {
		d.Fatal(err)
	}
}

// ended waits until a host's daemon has exited by itself, which is when the service
// manager would restart it.
func (d *disaster) ended(host string) {
	d.Helper()
	eventually(d, func() error {
		all, err := d.bed.Status(d.Context())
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

// reaches waits until the API server reaches the nodes through their sessions.
func (d *disaster) reaches(nodes ...string) {
	d.Helper()
	for _, n := range nodes {
		eventually(d, func() error {
			out, err := d.try(testbed.Client, "", "wherry", "get", "--raw", "/api/v1/nodes/"+n+"/proxy/healthz")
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
	d := &disaster{T: t, bed: ownBed(t, "address", 1, 1, "")}
	d.automatic("c1", "controld")
	// A node on the controld's machine.
	token := d.soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "node")
	d.on("c1", token, "sh", "-c", "umask 077; cat >/run/token; noded join 127.0.0.1:7443 --name c1 --token-file /run/token")
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	run := func() {
		go func() { _, err := d.within(ctx, "c1", "", "noded"); ended <- err }()
	}
	run()
	defer func() { stop(); _ = <-ended }()
	d.reaches("c1", "n1")
	d.says("c1", "[c1]", "wherry", "get", "nodes", "-l", "node-role.kubernetes.io/control-plane", "-o",
		"jsonpath=[{.items[*].metadata.name}]")

	if err := d.bed.Renumber(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	d.ended("c1")
	d.start("c1")
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "; the daemon must restart") { // the node's address has changed too
		t.Errorf("noded ended with %v, want an error about its new address", err)
	}
	run()
	d.reaches("c1", "n1")
	d.says("c1", "10.99.17.1", "wherry", "get", "nodes", "-o", "wide")
	d.says("c1", "10.99.17.1:7443", "wherry", "cluster", "members")
	other := d.soon("c1", "", "wherry", "cluster", "kubeconfig")
	d.soon(testbed.Client, other, "sh", "-c", "umask 077; cat >/run/other; wherry --kubeconfig /run/other get nodes")
}

// TestMostMembersGetNewAddresses gives the controlds new addresses at the same moment,
// as a new router with another range does: first all of them, then two of three. No
// member is reached where the Raft configuration lists it, so they must find each other
// by name, elect a leader, and correct the configuration.
func TestMostMembersGetNewAddresses(t *testing.T) {
	bed := ownBed(t, "moves", 3, 1, "")
	for _, c := range members {
		(&disaster{T: t, bed: bed}).automatic(c, "controld")
	}
	for _, moving := range [][]string{members, members[1:]} {
		name := fmt.Sprint(len(moving))
		t.Run(name, func(t *testing.T) {
			d := &disaster{T: t, bed: bed}
			d.connect()
			d.written("before-" + name)
			for _, c := range moving {
				if err := bed.Renumber(t.Context(), c); err != nil {
					t.Fatal(err)
				}
			}
			for _, c := range moving {
				d.ended(c)
			}
			for _, c := range moving {
				if err := bed.Launch(t.Context(), c, ""); err != nil {
					t.Fatal(err)
				}
			}
			d.connect() // the client looks for the controlds at their new addresses
			d.written("after-" + name)
			d.soon(testbed.Client, "", "wherry", "get", "configmap", "before-"+name)
			d.listed()
			d.reaches("n1")
			kubeconfig := d.soon("c1", "", "wherry", "cluster", "kubeconfig")
			d.soon(testbed.Client, kubeconfig, "sh", "-c", "umask 077; cat >/run/other; wherry --kubeconfig /run/other get nodes")
		})
	}
}

// listed waits until every member is Ready at its present address.
func (d *disaster) listed() {
	d.Helper()
	machines, err := d.bed.Machines()
	if err != nil {
		d.Fatal(err)
	}
	eventually(d, func() error {
		out, err := d.try(testbed.Client, "", "wherry", "cluster", "members")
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
