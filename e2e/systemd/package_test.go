package systemd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const image = "example.test/busybox:1"

// counter runs on h2, and counts its starts in a claim.
const counter = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: counter, labels: {app: counter}}
spec:
  nodeSelector: {kubernetes.io/hostname: h2}
  containers:
  - name: main
    image: ` + image + `
    command: [sh, -c, "echo precious | tee -a /data/starts; sync; trap 'exit 0' TERM; sleep 1000000 & wait"]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Service
metadata: {name: counter}
spec: {type: NodePort, selector: {app: counter}, ports: [{port: 80}]}
`

// TestPackage follows two machines from the installation of the .deb to its purge. h1 is a
// member and a node. h2 is a node whose data are on a file system that is not mounted at boot.
func TestPackage(t *testing.T) {
	testkit.NeedsRoot(t)
	if os.Getenv("WHERRY_QUIET") == "" {
		t.Parallel()
	}
	root := os.Getenv("WHERRY_HOST_ROOT")
	if root == "" || os.Getenv("WHERRY_BIN") == "" {
		t.Fatal("$WHERRY_BIN and $WHERRY_HOST_ROOT must be set, as by `make test-systemd`")
	}
	dir, begun := t.TempDir(), time.Now()
	step := func(name string) { t.Logf("%5.1fs %s", time.Since(begun).Seconds(), name) }
	hosts := startHosts(t, dir, root, 2)
	h1, h2 := hosts[0], hosts[1]
	share(t, filepath.Join(dir, "share"))

	step("install")
	var before [][]string
	for _, h := range hosts {
		h.booted()
		h.run("mkdir /data /srv/disk; echo '/srv/disk /data none bind,noauto' >/etc/fstab; systemctl daemon-reload; mount /data")
		before = append(before, h.state())
		h.run("apt-get install -y /mnt/old/*.deb")
		h.run("for u in controld noded wherry-pods; do [[ $(systemctl is-active $u) == inactive ]]; done")
		h.run("for u in controld noded; do [[ $(systemctl is-enabled $u) == disabled ]]; done")
	}
	h1.run(`zgrep -q 'wherry cluster token create' /usr/share/man/man1/wherry.1.gz; zgrep -q 'max\\-pods' /usr/share/man/man8/noded.8.gz
		grep -q '^==== github.com/hashicorp/raft@' /mnt/tree/usr/share/doc/wherry/copyright`)

	step("create and join")
	createAndJoin(h1, h2)
	h1.await("wherry image import /mnt/busybox.tar --node h2; wherry apply -f /mnt/counter.yaml")
	h1.await("wherry exec counter -- grep precious /data/starts")
	h2.await("journalctl -o cat POD_NAMESPACE=default POD_NAME=counter CONTAINER_NAME=main | grep -x precious")

	step("the unit of controld")
	checkConfined(h1)

	// Nothing that follows may restart a pod, and the pods' old shims must work with the new podrun.
	const processes = `for p in /proc/[0-9]*; do if grep -qs wherry-pods $p/cgroup; then echo $p $(cat $p/comm); fi; done |
		grep -E ' (podshim|sleep)$'`
	h1.await("[[ $(wherry exec first -- ps -o comm | grep -c sleep) == 1 && $(wherry exec counter -- ps -o comm | grep -c sleep) == 1 ]]")
	pods := h1.run(processes) + h2.run(processes)
	undisturbed := func() {
		t.Helper()
		h1.await("wherry exec first -- true; wherry exec counter -- true")
		if now := h1.run(processes) + h2.run(processes); now != pods {
			t.Fatalf("the processes of the pods were\n%s\nand are\n%s", pods, now)
		}
	}

	step("restart, with the commented settings and a short watchdog")
	restart(h1)
	undisturbed()

	step("upgrade, the node first")
	h2.run("cp /bin/sleep /bin/sleep.new; mv /bin/sleep.new /bin/sleep") // as an upgrade of coreutils does
	replace(h2, "a", "/mnt/new/*.deb", "noded")
	undisturbed()
	replace(h1, "l", "/mnt/new/*.deb", "controld noded")
	undisturbed()
	h2.run(`[[ $(needrestart -b -l -r l) != *wherry-pods* ]]
		mv /etc/needrestart/conf.d/wherry.conf /tmp
		[[ $(needrestart -b -l -r l) == *wherry-pods* ]]
		mv /tmp/wherry.conf /etc/needrestart/conf.d`)

	step("downgrade")
	replace(h1, "l", "--allow-downgrades /mnt/old/*.deb", "controld noded")
	undisturbed()

	step("reboot")
	h2.reboot()
	h1.await("[[ $(wherry exec counter -- grep -c precious /data/starts) -ge 2 ]]")

	step("purge")
	said := h2.run("apt-get purge -y wherry")
	h2.isAsBefore(before[1], "/data/noded/persistent", "/data/noded/volume-dir.json", "/etc/wherry/noded.yaml",
		"/srv/disk/noded/persistent", "/srv/disk/noded/volume-dir.json")
	h2.run("grep -q precious /data/noded/persistent/volumes/*/image")
	h1.run("apt-get remove -y wherry; [[ -e /var/lib/wherry/noded/cluster.json ]]")
	said += h1.run("apt-get purge -y wherry")
	h1.isAsBefore(before[0], "/var/lib/wherry/controld", "/etc/wherry/controld.yaml")
	if !strings.Contains(said, "data of claims in /data/noded/persistent") || !strings.Contains(said, "state in /var/lib/wherry/controld") {
		t.Errorf("the purge does not say where the data are:\n%s", said)
	}

	step("install.sh, on the state that was kept")
	h1.run("/mnt/tree/install.sh install; systemctl enable --now controld")
	h1.await("/usr/local/bin/wherry get pvc data")
	h1.run("PURGE=1 /mnt/tree/install.sh uninstall")
	h1.isAsBefore(before[0])
	step("done")
}

// share writes the files that the hosts find in /mnt: the content of the .tar.gz, two versions
// of the .deb, an image and manifests.
func share(t *testing.T, dir string) {
	must := func(_ string, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const script = "../../scripts/package.sh"
	tree := filepath.Join(dir, "tree")
	must(command(t, nil, script, os.Getenv("WHERRY_BIN"), tree, "tree"))
	// apt refuses the upgrade unless a release sorts after its candidate's later commits.
	for name, version := range map[string]string{"old": "v0.1.0-rc1-12-gfedcba", "new": "v0.1.0"} {
		must(command(t, []string{"COMPRESSION=none", "VERSION=" + version}, script, tree, filepath.Join(dir, name), "deb"))
	}
	must(command(t, nil, "cp", "../../packaging/install.sh", "../../packaging/host.sh", tree))
	busybox, err := testimage.Busybox()
	must("", err)
	must("", testimage.WriteFile(filepath.Join(dir, "busybox.tar"), testimage.WriteOCI, map[string]*testimage.Image{image: busybox}))
	must("", os.WriteFile(filepath.Join(dir, "counter.yaml"), []byte(counter), 0o600))
}

// createAndJoin makes a cluster with the pod first on h1. Only a quiet machine must do so in time.
func createAndJoin(h1, h2 host) {
	t := h1.t
	within := func(limit time.Duration, what string, do func()) {
		begun := time.Now()
		do()
		took := time.Since(begun)
		t.Logf("%s: %.1f s", what, took.Seconds())
		if os.Getenv("WHERRY_QUIET") != "" && took > limit {
			t.Errorf("%s takes more than %v", what, limit)
		}
	}
	var printed string
	within(5*time.Second, "from `wherry cluster create` to a running pod", func() {
		printed = h1.run("wherry cluster create")
		h1.await("wherry image import /mnt/busybox.tar")
		h1.await("wherry run first --dry-run=client -o yaml --image " + image +
			` -- sh -c "trap 'exit 0' TERM; sleep 1000000 & wait" | wherry apply -f -`)
		h1.await("wherry wait --for=condition=Ready pod/first")
	})
	h2.run("mkdir /etc/wherry; echo 'data-dir: \"/data/noded\" # a disk' >/etc/wherry/noded.yaml")
	h2.run("echo 'journal-logs: true' >>/etc/wherry/noded.yaml")
	line := regexp.MustCompile(`wherry cluster join .*`).FindString(printed)
	if line == "" {
		t.Fatalf("wherry cluster create prints no command for further nodes:\n%s", printed)
	}
	within(3*time.Second, "from `wherry cluster join` to a Ready node", func() {
		h2.run(line)
		h1.await("wherry wait --for=condition=Ready node/h2")
	})
}

// checkConfined checks that controld's restrictions are in effect, and that the manifest folder works.
func checkConfined(h host) {
	h.t.Helper()
	h.run(`systemd-analyze security --offline=true --threshold=45 /lib/systemd/system/controld.service
		cd /proc/$(systemctl show -P MainPID controld)
		[[ $(grep Seccomp_filters status) != $(grep Seccomp_filters /proc/1/status) && ! -w root/etc && -w root/etc/wherry ]]
		wherry create configmap from-folder --dry-run=client -o yaml >/tmp/map.yaml
		install -D -m 600 /tmp/map.yaml /etc/wherry/manifests/map.yaml`)
	h.await("wherry get configmap from-folder")
	h.run("rm -r /tmp/map.yaml /etc/wherry/manifests")
}

// restart restarts both daemons with every setting of the commented files, and checks that each
// feeds its watchdog.
func restart(h host) {
	h.t.Helper()
	h.run(`for d in controld noded; do
		[[ $(systemctl show -P WatchdogUSec $d) == 5min ]]
		grep -q '^#log-level: "info"' /usr/share/wherry/$d.yaml
		for key in $(sed -n 's/^#\([a-z-]*\): .*/\1/p' /usr/share/wherry/$d.yaml); do
			grep -q ^$key: /etc/wherry/$d.yaml || sed -n "s/^#$key:/$key:/p" /usr/share/wherry/$d.yaml >>/etc/wherry/$d.yaml
		done
		mkdir /run/systemd/system/$d.service.d
		printf '[Service]\nWatchdogSec=12\n' >/run/systemd/system/$d.service.d/short.conf
	done
	systemctl daemon-reload
	systemctl restart controld noded`)
	// systemd itself resets the watchdog when a unit becomes active.
	h.await(`show() { systemctl show -P $1 $d; }
		for d in controld noded; do
			[[ $(show SubState) == running ]]
			(($(show WatchdogTimestampMonotonic) > $(show ActiveEnterTimestampMonotonic) + 1000000))
		done`)
	h.run("rm -r /run/systemd/system/{controld,noded}.service.d; systemctl daemon-reload; systemctl restart controld noded")
}

// replace installs another version, with needrestart in the mode a (automatic) or l (list).
// Exactly the given daemons must run afterwards, from the new files.
func replace(h host, mode, arguments, daemons string) {
	h.t.Helper()
	if out := h.run("NEEDRESTART_MODE=" + mode + " apt-get install -y " + arguments); strings.Contains(out, "wherry-pods") {
		h.t.Errorf("%s: the installation touches the pods:\n%s", h.name, out)
	}
	running := h.await(`for d in controld noded; do
		if systemctl -q is-active $d; then [[ /proc/$(systemctl show -P MainPID $d)/exe -ef /usr/bin/$d ]]; echo -n "$d "; fi
	done`)
	if running != daemons {
		h.t.Errorf("%s runs %q, want %q", h.name, running, daemons)
	}
}
