package vm

import (
	"fmt"
	"strings"
	"testing"
)

// traces is a script that prints what a node leaves on its machine, and the running
// units.
const traces = `
ls /sys/class/net
findmnt -rno TARGET | grep -v '^/mnt'
find /sys/fs/cgroup -type d -name '*wherry*' -o -type d -name '*noded*' -o -type d -name '*controld*'
ls -d /run/wherry 2>/dev/null
systemctl list-units --all --no-legend --plain 'wherry*' 'noded*' 'controld*' | cut -d" " -f1
ps -eo args | grep -E '^(podshim|noded|controld)' | cut -d" " -f1
true`

// TestUninstall checks that `make uninstall` stops and removes everything on a machine
// that ran both daemons and a pod, and removes the data only on request.
func TestUninstall(t *testing.T) {
	l := newLAN(t)
	m := l.machines(1)[0]
	before := m.run(traces)
	cluster(m, m)
	m.apply(servesYAML)
	m.is("Running", "wherry get pod serves")
	if running := m.run(traces); running == before {
		t.Fatalf("a node leaves no traces:\n%s", running)
	}
	if out := m.run("wherry/scripts/install.sh uninstall"); !strings.Contains(out, "kept the data") {
		t.Errorf("uninstall printed %s", out)
	}
	if after := m.run(traces); after != before {
		t.Errorf("before the cluster:\n%s\nafter make uninstall:\n%s", before, after)
	}
	m.run("test -e /var/lib/wherry/noded -a -e /var/lib/wherry/controld -a ! -e /usr/local/bin/noded -a ! -e " +
		"/usr/local/lib/systemd/system/noded.service")
	m.run("PURGE=1 wherry/scripts/install.sh uninstall && test ! -e /var/lib/wherry -a ! -e /etc/wherry")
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
	for i, m := range all {
		m.is(fmt.Sprintf("%s%d/", network, l.lease+i+1), "ip -4 -o addr") // after its lease has expired
	}
	for _, m := range all {
		member.is("ok", "wherry get --raw /api/v1/nodes/"+m.name+"/proxy/healthz")
	}
	member.is(fmt.Sprintf("%s%d:7443", network, l.lease+1), "wherry cluster members")
}
