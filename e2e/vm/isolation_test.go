package vm

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// idle returns the manifest of a pod that sleeps. spec and container are further fields, each followed by a comma.
func idle(name, spec, container string) string {
	return fmt.Sprintf(`
{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {%s terminationGracePeriodSeconds: 1,
 containers: [{%s name: main, image: %q, command: [sleep, "100000"]}]}}
---`, name, spec, container, busyboxImage)
}

// in runs a script in a pod, and returns the words of its output.
func (m *machine) in(pod, script string) string {
	m.t.Helper()
	return strings.Join(strings.Fields(m.run("wherry exec -i "+pod+" -- sh 2>&1 <<'SCRIPT'\n"+script+"\nexit 0\nSCRIPT")), " ")
}

func TestAppArmor(t *testing.T) {
	l := newLAN(t)
	m := l.machines(1)[0]
	cluster(m, m)
	const admin = "securityContext: {capabilities: {add: [SYS_ADMIN]}},"
	m.apply(idle("usual", "", admin) +
		idle("free", "securityContext: {appArmorProfile: {type: Unconfined}},", admin) +
		idle("privileged", "", "securityContext: {privileged: true},") +
		idle("local", "securityContext: {appArmorProfile: {type: Localhost, localhostProfile: mine}},", admin))
	m.is(`AppArmor profile "mine" is not loaded`, "wherry get pod local -o 'jsonpath={.status.containerStatuses[0].state.waiting.message}'")
	m.run("echo 'profile mine flags=(attach_disconnected) { file, capability, signal, deny /denied w, }' | /sbin/apparmor_parser -K")
	m.run("wherry wait --for=condition=Ready --timeout=9m pod --all")
	// The first profile is that of the container's program, the second that of the executed program.
	const script = `cat /proc/1/attr/current /proc/self/attr/current; busybox mkdir /mnt2
		busybox mount -t tmpfs x /mnt2 2>/dev/null && echo mounts; (: >/denied) 2>/dev/null && echo writes
		sleep 100 & kill $! && echo signals`
	for pod, want := range map[string]string{
		"usual":      "wherry-default (enforce) wherry-default (enforce) writes signals",
		"free":       "unconfined unconfined mounts writes signals",
		"privileged": "unconfined unconfined mounts writes signals",
		"local":      "mine (enforce) mine (enforce) signals",
	} {
		if got := m.in(pod, script); got != want {
			t.Errorf("pod %s: %q, want %q", pod, got, want)
		}
	}
	m.run("wherry delete pod --all --timeout=5m")
	m.run("printf wherry-default >/sys/kernel/security/apparmor/.remove")
	m.apply(idle("later", "securityContext: {appArmorProfile: {type: RuntimeDefault}},", ""))
	m.is("wherry-default (enforce)", "wherry exec later -- cat /proc/1/attr/current")
}

// TestUserNamespaces runs pods with user namespaces on Linux 6.1, whose tmpfs has no id-mapped mounts, with cgroup v2 and
// AppArmor.
func TestUserNamespaces(t *testing.T) {
	escape, err := os.ReadFile("../testdata/escape.sh")
	if err != nil {
		t.Fatal(err)
	}
	l := newLAN(t)
	m := l.machines(1)[0]
	cluster(m, m)
	m.configure(`default-user-namespaces: "true"`)
	m.apply(`
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}
---` + idle("usual", `volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: memory, emptyDir: {medium: Memory}},
   {name: image, image: {reference: "`+busyboxImage+`"}}],`,
		"volumeMounts: [{name: data, mountPath: /data}, {name: memory, mountPath: /memory}, {name: image, mountPath: /image}],") +
		idle("root", "hostUsers: false, shareProcessNamespace: true, volumes: [{name: node, hostPath: {path: /root}}],",
			"securityContext: {privileged: true}, volumeMounts: [{name: node, mountPath: /node, readOnly: true}],"))
	m.run("wherry wait --for=condition=Ready --timeout=9m pod --all")
	if got := m.in("root", string(escape)); got != "end" {
		t.Errorf("the pod has reached the node: %s", got)
	}
	const look = `cat /proc/1/attr/current; echo x >>/data/file; : >/memory/file; busybox stat -L -c %u:%g /bin/busybox ` +
		`/image/bin/busybox /data/file /memory /memory/file /var/run/secrets/kubernetes.io/serviceaccount/token`
	const ids = "cat /proc/self/uid_map"
	check := func(when string) {
		if got := m.in("usual", look); got != "wherry-default (enforce)"+strings.Repeat(" 0:0", 6) {
			t.Errorf("%s: %s", when, got)
		}
	}
	check("at first")
	before := m.in("usual", ids)
	if !strings.HasSuffix(before, " 65536") || before == m.in("root", ids) {
		t.Errorf("the pod has the IDs %s", before)
	}
	m.run("sync")
	m.cutPower()
	m.powerOn()
	m.up()
	m.is("x", "wherry exec usual -- cat /data/file")
	check("after a power cut")
	if after := m.in("usual", ids); after != before {
		t.Errorf("the pod had the IDs %s, and now has %s", before, after)
	}
}
