package vm

import (
	"fmt"
	"strings"
	"testing"
)

const install = "apt install ./wherry.deb"

// traces is a script that prints what a node leaves on its machine, and the running
// units.
const traces = `
ls /sys/class/net
cat /proc/sys/net/ipv4/ip_forward
findmnt -rno TARGET | grep -v '^/mnt'
find /sys/fs/cgroup -type d -name '*wherry*' -o -type d -name '*noded*' -o -type d -name '*controld*'
ls -d /run/wherry 2>/dev/null
systemctl list-units --all --no-legend --plain 'wherry*' 'noded*' 'controld*' | cut -d" " -f1
ps -eo args | grep -E '^(podshim|noded|controld)' | cut -d" " -f1
true`

// TestPurge checks that `apt purge` stops and removes everything on a machine that ran
// both daemons and a pod, except the cluster's state.
func TestPurge(t *testing.T) {
	m := newLAN(t).boot(stock, 1)[0]
	before := m.run(traces)
	m.run(install)
	cluster(m, m)
	m.apply(servesYAML)
	m.is("Running", "wherry get pod serves")
	if running := m.run(traces); running == before {
		t.Fatalf("a node leaves no traces:\n%s", running)
	}
	if out := m.run("apt-get purge -y wherry 2>&1"); !strings.Contains(out, "/var/lib/wherry") {
		t.Errorf("apt does not say where the data is:\n%s", out)
	}
	eventually(t, func() error { // systemd unloads units in the background
		if after := m.run(traces); after != before {
			return fmt.Errorf("before the cluster:\n%s\nafter apt purge:\n%s", before, after)
		}
		return nil
	})
	m.run("test -e /var/lib/wherry/controld -a ! -e /usr/bin/noded")
}

// TestNewAddress makes the router assign a new address to the controld's machine. The
// node on that machine, another node and the administrator must find it again.
func TestNewAddress(t *testing.T) {
	l := newLAN(t)
	all := l.machines(2)
	member, node := all[0], all[1]
	cluster(member, member, node)
	l.routerOff()
	l.lease = 30
	l.routerOn()
	for _, m := range all {
		m.is(m.address()+"/", "ip -4 -o addr") // after its lease has expired
	}
	for _, m := range all {
		member.is("ok", "wherry get --raw /api/v1/nodes/"+m.name+"/proxy/healthz")
	}
	member.is(member.address()+":7443", "wherry cluster members")
}
