package systemd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// diary is a pod that adds a line to a claim at each start.
const diary = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: diary}
spec:
  nodeSelector: {disk: ssd}
  containers:
  - name: main
    image: ` + image + `
    command: [sh, -c, "echo precious >>/data/starts; sync; trap 'exit 0' TERM; sleep 1000000 & wait"]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// incidental matches the warnings that depend on the test's machine: on its disk, and on how long an answer takes.
var incidental = regexp.MustCompile(`(?m)^warning \((disk|clock)\): .*\n`)

// refuses runs a script that must fail with at most three lines, which contain want.
func (h host) refuses(script, want string) {
	h.t.Helper()
	out, err := h.try(script)
	out = incidental.ReplaceAllString(out, "")
	if err == nil || !strings.Contains(out, want) || strings.Count(out, "\n") > 2 {
		h.t.Errorf("%s: %s\nprints %q, want a failure with %q", h.name, script, out, want)
	}
}

// says runs a script that must succeed and print want.
func (h host) says(script, want string) string {
	h.t.Helper()
	out := h.run(script)
	if !strings.Contains(out, want) {
		h.t.Errorf("%s: %s\nprints %q, want %q", h.name, script, out, want)
	}
	return out
}

// signalled returns a prefix that sends a signal to a command between a daemon's join and its start.
func signalled(signal string) string {
	return `mkdir /tmp/bin; printf '#!/bin/sh\nkill -` + signal + ` $PPID; exec sleep 600\n' >/tmp/bin/systemctl
		chmod +x /tmp/bin/systemctl; PATH=/tmp/bin:$PATH `
}

// TestSetup takes `wherry cluster create` and `join` through mistakes, repetitions and replacements. h1 and h2
// have a second card like VirtualBox's, with the default route and the same address on both.
func TestSetup(t *testing.T) {
	testkit.NeedsRoot(t)
	t.Parallel()
	dir := t.TempDir()
	hosts := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), 3)
	h1, h2, h3 := hosts[0], hosts[1], hosts[2]
	sharePrograms(t, filepath.Join(dir, "share"))
	for _, h := range hosts {
		h.install()
		if h != h3 {
			h.run(`echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6 # its routes would appear at some later time
				ip link add nat up type veth peer name natpeer; ip link set natpeer up
				ip address add 10.0.2.15/24 dev nat; ip route replace default via 10.0.2.2`)
		}
	}
	invite := func(flags string) string {
		t.Helper()
		return h1.await("wherry cluster token create --print-join-command " + flags + " 2>/dev/null")
	}
	lostAfter := func(period string) {
		t.Helper()
		h1.await(`wherry patch -n kube-system configmap wherry -p '{"data":{"node-monitor-grace-period":"` + period + `"}}'`)
	}

	before := h1.state()
	h1.refuses("setpriv --reuid=65534 wherry cluster create", "needs root")
	h1.refuses("wherry cluster create --pod-cidr 10.97.0.0/16", "overlaps the network 10.97.0.0/24")
	h1.refuses("wherry cluster create --pod-cidr 10.96.0.0/12 --skip ranges", "overlap") // by controld init
	h1.refuses("wherry cluster create --api-address 10.97.0.2", "is in use")
	h1.isAsBefore(before)
	h1.refuses(signalled("INT")+"wherry cluster create", "interrupted: repeat the command")
	h1.says("wherry cluster create --taint first:NoSchedule", "node h1 is Ready at 10.97.0.1")
	const pids = "systemctl show -P MainPID controld noded"
	running := h1.run(pids)
	line := regexp.MustCompile(`wherry cluster join .*`).FindString(h1.run("wherry cluster create"))
	if h1.run(pids) != running {
		t.Error("a repeated create has restarted a daemon")
	}
	h1.says("wherry get -n kube-system configmap wherry -o yaml", "node-monitor-grace-period: 10s")
	lostAfter("10m") // a node that stalls must not count as lost, since it could then be replaced
	h1.says("wherry get node h1 -o jsonpath={.spec.taints}", `"first"`)
	h1.says("wherry doctor", "no problems")
	h1.await(`rm -f /tmp/report; wherry report /tmp/report; tar -C /tmp -xzf /tmp/report; cd /tmp/wherry-report
		grep 'msg="controld started"' controld/h1/log.txt && grep 'msg="noded started"' noded/h1/log.txt &&
		grep 'systemd.*Started' noded/h1/log.txt && grep 'no problems' controld/h1/doctor.txt`)

	before = h2.state()
	_, token, _ := strings.Cut(line, "<<<")
	parts := strings.Split(token, ".")
	h2.refuses(strings.Replace(line, parts[2], strings.Repeat("a", len(parts[2])), 1), "wrong secret")
	h2.refuses(strings.Replace(line, parts[3], strings.Repeat("a", len(parts[3])), 1), "for another cluster")
	h2.refuses(strings.Replace(line, "10.97.0.1", "10.97.0.3", 1), "nothing listens on port 7443")
	h2.refuses(line+" --name h1", "in use by another machine")
	h2.refuses(line+" --member", "--role control")
	h2.refuses(line+" --label node-role.kubernetes.io/worker=", "wherry label node")
	h2.run("systemd-run --quiet --unit squatter systemd-socket-activate -l 10250 true")
	h2.await("ss -ltn | grep :10250")
	h2.refuses(line, "listens on TCP port 10250")
	h2.run("systemctl stop squatter")
	h2.isAsBefore(before)

	line += " --label disk=ssd --volume-dir /srv/claims"
	h2.run("if " + signalled("KILL") + line + "; then exit 1; fi; [[ -e /var/lib/wherry/noded/cluster.json ]]")
	h2.says(line, "node h2 is Ready at 10.97.0.2")
	h2.says(line, "node h2 is Ready")
	h1.await("wherry image import /mnt/busybox.tar --node h2; wherry apply -f /mnt/diary.yaml")
	h1.await("wherry exec diary -- grep precious /data/starts")

	// h2 is installed anew, and only its claims survive. h1 loses its node's data, as by a purge of the package.
	replacing := invite("--role node --replace h2")
	h3.refuses(replacing, "still has a session")
	h2.run("systemctl disable --now noded; noded clean; rm -r /etc/wherry /var/lib/wherry")
	h1.run("systemctl stop noded; noded clean --data; rm /etc/wherry/noded.yaml")
	lostAfter("10s")
	h2.refuses(line, "--replace h2")
	h1.says("wherry cluster create", "node h1 is Ready")
	member := invite("--role control")
	h3.says(member+" --control-only", "two members are less available than one")
	h3.run("[[ ! -e /var/lib/wherry/noded ]]")
	h3.says(member, "node h3 is Ready")
	h1.await("wherry get node h2 -o jsonpath='{.status.conditions[?(@.type==\"Ready\")].status}' | grep Unknown")
	h2.await(strings.Replace(replacing, "cluster join", "doctor", 1) + " 2>&1 | grep 'lacks the data of the claims default/data'")
	if out := h2.says(replacing+" --volume-dir /srv/claims", "node h2 is Ready"); strings.Contains(out, "lacks the data") {
		t.Errorf("the volume is not found:\n%s", out)
	}
	h1.await("wherry image import /mnt/busybox.tar --node h2")
	h1.await("[[ $(wherry exec diary -- grep -c precious /data/starts) -ge 2 ]]")
	h1.await("wherry get nodes -l disk=ssd -o name | grep -x node/h2")

	// The node becomes the third member. Then h3 is installed anew.
	h2.says(member, "member h2 is running at 10.97.0.2:7443")
	h3.run("systemctl disable --now noded controld; noded clean; rm -r /etc/wherry /var/lib/wherry")
	h3.await(invite("--role control --replace h3"))
	h1.await("wherry cluster members | grep -cE ' Ready +(leader|follower)' | grep -x 3; [[ $(wherry cluster members | wc -l) == 4 ]]")

	// As at a boot before the DHCP server has answered, only the NAT card has an address. Then h2 gets a new address.
	h2.run("systemctl stop noded controld; ip -4 address flush eth0; systemctl start --no-block controld noded")
	h2.await("for d in controld noded; do systemctl show -P StatusText $d | grep 'eth0 has no IPv4 address'; done")
	h2.run("ip address add 10.97.0.22/24 dev eth0")
	h1.await("wherry get node h2 -o wide | grep 10.97.0.22; wherry cluster members | grep 10.97.0.22")
}

// install installs the programs and units of sharePrograms, when the host has booted.
func (h host) install() {
	h.t.Helper()
	h.booted()
	h.run("mkdir /data; ln -s /mnt/bin/* /usr/bin; cp /mnt/systemd/* /lib/systemd/system; systemctl daemon-reload")
}

// sharePrograms writes the programs, their units, an image and a manifest into dir.
func sharePrograms(t *testing.T, dir string) {
	busybox, err := testimage.Busybox()
	if err == nil {
		_, err = command(t, nil, "bash", "-ec", `mkdir -p "$0/bin"; cp -r ../../packaging/systemd "$0"
			cp "$WHERRY_BIN"/{controld,noded,ingressd,wherry,podshim,podrun} "$0/bin"`, dir)
	}
	if err == nil {
		err = testimage.WriteFile(filepath.Join(dir, "busybox.tar"), testimage.WriteOCI, map[string]*testimage.Image{image: busybox})
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "diary.yaml"), []byte(diary), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}
