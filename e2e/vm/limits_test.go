package vm

import (
	"fmt"
	"testing"
)

// greedy returns a pod without limits that runs a script once.
func greedy(name, script string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: Never
  containers: [{name: main, image: %q, command: [sh, -c, %q]}]`, name, busyboxImage, script)
}

// TestGreedyPods runs a pod that takes all memory, and a fork bomb. Each must end, while the daemons, sshd and
// another pod go on.
func TestGreedyPods(t *testing.T) {
	l := newLAN(t)
	m := l.machines(1)[0]
	cluster(m, m)
	m.apply(webYAML(m, 30080))
	l.is("hello from web-vm1", get(m.address()+" 30080"))
	const processes = "systemctl show -p MainPID controld noded ssh; pgrep -f '^busybox httpd' -o"
	before := m.run(processes)
	for _, c := range []struct{ name, script string }{
		{"memory", "exec tail /dev/zero"},
		// The bomb's processes survive a failed fork, and its first process never forks again.
		{"forks", `bomb() { while :; do command eval 'bomb &' 2>/dev/null || read -t 20 </tmp/never; done; }; ` +
			`busybox mkfifo /tmp/never; exec 3<>/tmp/never; bomb & read </tmp/never`},
	} {
		m.apply(greedy(c.name, c.script))
		m.is("Failed", "wherry get pod "+c.name+" -o 'jsonpath={.status.phase}'")
		t.Log(m.run("wherry get pod " + c.name + "; wherry events --for pod/" + c.name))
		l.is("hello from web-vm1", get(m.address()+" 30080"))
		if after := m.run(processes); after != before {
			t.Errorf("%s: the other processes were\n%s\nand are\n%s", c.name, before, after)
		}
	}
	m.run("test $(cat /proc/sys/net/netfilter/nf_conntrack_max) -ge $(awk '/MemTotal/{print int($2/16)}' /proc/meminfo)")
	if kills := m.run("dmesg | grep oom-kill: | grep -v CONSTRAINT_MEMCG || true"); kills != "" {
		t.Errorf("the machine ran out of memory, not the pods' cgroup:\n%s", kills)
	}
}
