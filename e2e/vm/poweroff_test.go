package vm

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// ending returns the manifest of a pod that, when it is terminated, logs to the node's
// /root/ends and records whether the router is still reachable.
func ending(name, namespace, more, hook string) string {
	say := func(what string) string {
		return fmt.Sprintf(
			`echo $(cut -d" " -f1 /proc/uptime) %s %s $(ping -c 1 -w 5 %s >/dev/null && echo online || echo offline) >>/ends/log`,
			name, what, routerAddr)
	}
	lifecycle := ""
	if hook != "" {
		lifecycle = "\n    lifecycle: {preStop: {exec: {command: [sh, -c, '" + say("preStop") + "']}}}"
	}
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s, namespace: %s}
spec:
  %s
  volumes: [{name: ends, hostPath: {path: /root/ends, type: DirectoryOrCreate}}]
  containers:
  - name: main
    image: %s
    command: [sh, -c, 'trap "%s; exit 0" TERM; echo up; while :; do sleep 0.2; done']
    volumeMounts: [{name: ends, mountPath: /ends}]%s
---`, name, namespace, more, busyboxImage, strings.NewReplacer(`"`, `\"`, "$", `\$`).Replace(say("SIGTERM")), lifecycle)
}

// TestPowerOff checks that at power-off the pods are terminated before the network goes
// down: ordinary pods first, then critical pods. After the boot they must run again,
// even without the control plane.
func TestPowerOff(t *testing.T) {
	l := newLAN(t)
	all := l.machines(2)
	member, node := all[0], all[1]
	cluster(member, node)
	member.apply(ending("plain", "default", "restartPolicy: OnFailure", "hook") + ending("critical", "kube-system",
		"priorityClassName: system-node-critical", ""))
	member.is("Running", "wherry get pod plain")
	member.is("Running", "wherry -n kube-system get pod critical")

	processes := `for p in $(pgrep -f 'echo up'); do grep -q wherry.slice/wherry-pods.service /proc/$p/cgroup && echo $p; done | sort`
	before := node.run(processes)
	if len(strings.Fields(before)) != 2 {
		t.Errorf("below wherry-pods.service run %q, want two shells", before)
	}
	node.run("systemctl restart noded")
	for _, unit := range []string{"noded", "wherry-pods"} {
		node.run("kill -9 $(systemctl show -p MainPID --value " + unit + ")")
	}
	node.is("active", "systemctl is-active noded")
	if after := node.run(processes); after != before {
		t.Errorf("restarts changed the processes from %q to %q", before, after)
	}

	slower := slowdown(node)
	node.powerOff()
	t.Log(member.run("wherry get pods -A"))
	member.cutPower()
	node.powerOn()
	node.up()
	for _, pod := range []string{"plain", "critical"} {
		node.is("up", logOf(pod, 1))
	}
	ends := node.run("cat /root/ends/log")
	match := regexp.MustCompile(
		`(?s)^\S+ plain preStop online\n\S+ plain SIGTERM online\n(\S+) critical SIGTERM online$`).FindStringSubmatch(ends)
	if match == nil {
		t.Fatalf("the pods ended like this:\n%s", ends)
	}
	var command, last float64
	if _, err := fmt.Sscan(node.run("cat /root/poweroff")+" "+match[1], &command, &last); err != nil {
		t.Fatal(err)
	}
	took := last - command
	t.Logf("the last pod ended %.1f s after the command, on a machine that is %.1f times slower than this one", took, slower)
	if took > 5*slower {
		t.Errorf("the pods took more than 5 s to end: power-off at %v\n%s", command, ends)
	}
}

// slowdown returns how many times slower than this machine an emulated one is.
func slowdown(m *machine) float64 {
	m.t.Helper()
	const loop = `i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done; cut -d" " -f1 /proc/uptime`
	const script = `cut -d" " -f1 /proc/uptime; ` + loop
	local, err := exec.CommandContext(m.t.Context(), "sh", "-c", script).Output()
	if err != nil {
		m.t.Fatal(err)
	}
	var from, to, there, until float64
	_, err = fmt.Sscan(string(local)+m.run("sh -c '"+script+"'"), &from, &to, &there, &until)
	if err != nil || to <= from {
		m.t.Fatalf("the loop ran from %v to %v, and on the machine from %v to %v: %v", from, to, there, until, err)
	}
	return max(1, (until-there)/(to-from))
}

// TestPowerOffIsBounded checks that a container that ignores SIGTERM delays the
// power-off no longer than the configured grace period.
func TestPowerOffIsBounded(t *testing.T) {
	l := newLAN(t)
	m := l.machines(1)[0]
	m.run("mkdir -p /etc/wherry && echo 'shutdown-grace-period: 20s' >/etc/wherry/noded.yaml && echo " +
		"'shutdown-grace-period-critical-pods: 5s' >>/etc/wherry/noded.yaml")
	cluster(m, m)
	m.apply(`
apiVersion: v1
kind: Pod
metadata: {name: deaf}
spec:
  terminationGracePeriodSeconds: 3600
  containers: [{name: main, image: ` + busyboxImage + `, command: [sh, -c, 'trap "" TERM; echo up; while :; do sleep 1; done']}]`)
	m.is("Running", "wherry get pod deaf")
	m.powerOff()
	m.powerOn()
	m.up()
	// Measured by the journal's timestamps, from the signal to the end.
	took := m.run(`journalctl -b -1 -u noded -o short-unix --no-pager | grep -e 'machine is shutting down' -e 'pods have terminated' | ` +
		`cut -d. -f1 | tr '\n' ' '`)
	t.Log(took)
	var from, to int
	if _, err := fmt.Sscan(took, &from, &to); err != nil || to-from > 25 || to-from < 10 {
		t.Errorf("the pods took %q to terminate: %v", took, err)
	}
}
