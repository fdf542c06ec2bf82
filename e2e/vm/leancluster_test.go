package vm

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/internal/netns"
)

var keep = flag.String("keep", "", "a directory in which the three machines of TestReplicatedClaims outlive the run, for the next run")

// retainedNamespace, followed by the last element of -keep, is the machines' network. `ip netns pids` lists their processes.
const retainedNamespace = "wherry-kept-"

const volumeDir = lossyMount + "/volumes"

// installLean copies the disk image $1 to $2/lean.img, installs the package $3 and the image store $2/images in the copy, and copies
// wherry to $2. The state of controld and the volumes share the second disk. Emulated members need longer time limits.
const installLean = `
cp --sparse=always "$1" "$2/lean.img"
root=$2/root
mkdir "$root"
mount -o loop "$2/lean.img" "$root"
cp "$3" "$root/wherry.deb"
chroot "$root" dpkg -i /wherry.deb
rm "$root/wherry.deb"
cp "$root/usr/bin/wherry" "$2/"
mkdir -p "$root/etc/wherry" "$root/var/lib/wherry/noded"
mv "$2/images" "$root/var/lib/wherry/noded/"
printf 'data-dir: ` + lossyMount + `/controld\nheartbeat-timeout: 5s\nelection-timeout: 5s\n' >"$root/etc/wherry/controld.yaml"
printf 'volume-dir: ` + volumeDir + `\nmax-restart-delay: 5s\nreplica-timeout: 10s\n' >"$root/etc/wherry/noded.yaml"
umount "$root"`

// leanCluster is a cluster of lean machines, each a member and a node. wherry and all other clients run outside.
type leanCluster struct {
	t   *testing.T
	lan *lan
	all []*machine
	api *http.Client
	// member is the index of the machine whose API has answered last.
	member int
	// watch logs changes of the cluster during waits; it may be nil.
	watch func()
}

// newLeanCluster creates a cluster of size machines, or continues with the cluster of -keep. It calls alone while a new cluster has
// only its first machine.
func newLeanCluster(t *testing.T, size int, alone func(*leanCluster)) *leanCluster {
	t.Helper()
	c := &leanCluster{t: t, lan: &lan{t: t, dir: *keep, namespace: retainedNamespace + filepath.Base(*keep), lease: 10}}
	if *keep == "" {
		c.lan = newLAN(t)
	}
	sys := system{platform: debian12, image: c.file("lean.img"), lean: true}
	for n := 1; n <= size; n++ {
		c.all = append(c.all, c.lan.machine(sys, n))
	}
	if *keep == "" {
		t.Cleanup(func() {
			for _, m := range c.all {
				m.cutPower()
				m.lossy.kill()
			}
		})
	}
	if _, err := os.Stat(c.file("vm1.kubeconfig")); err != nil {
		c.create(alone)
		return c
	}
	for _, m := range c.all {
		m.qemu = c.lan.adopt("-serial", "file:"+m.file("console"))
		m.lossy = c.lan.adopt(m.file("raw"), m.file("nbd"))
	}
	c.connect()
	return c
}

func (c *leanCluster) file(name string) string { return filepath.Join(c.lan.dir, name) }

func (c *leanCluster) create(alone func(*leanCluster)) {
	c.t.Helper()
	if *keep != "" {
		c.lan.create()
	}
	c.lan.buildLossyDisk()
	if err := storeSeededImage(c.t.Context(), c.file("images"), c.t.TempDir()); err != nil {
		c.t.Fatal(err)
	}
	err := command(c.t.Context(), "unshare", "--mount", "sh", "-ec", installLean, "sh",
		filepath.Join(images, debian12, "lean.img"), c.lan.dir, os.Getenv("WHERRY_PACKAGE"))
	if err != nil {
		c.t.Fatal(err)
	}
	for _, m := range c.all {
		m.create()
		c.lan.must("mke2fs -q -t ext4 -E assume_storage_prezeroed=1 " + m.file("raw") + " 2G")
	}
	c.powerOn(c.all...)
	first := c.all[0]
	first.run("wherry cluster create")
	kubeconfig := first.run("cat /etc/wherry/admin.kubeconfig")
	for _, m := range c.all {
		text := regexp.MustCompile(`server: \S+`).ReplaceAllString(kubeconfig, "server: https://"+m.address()+":6443")
		if err := os.WriteFile(m.file("kubeconfig"), []byte(text), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
	c.connect()
	c.wherry(`-n kube-system patch configmap wherry -p 'data: {ingress: "false", backup-schedule: never, backup-drill-schedule: never, ` +
		`node-monitor-grace-period: 20s, default-unreachable-toleration-seconds: "5"}'`)
	alone(c)
	for _, m := range c.all[1:] {
		c.join(m)
	}
	for _, m := range c.all {
		m.run("sync")
	}
}

// join makes a machine a member, and a node unless it is a node already.
func (c *leanCluster) join(m *machine) {
	c.t.Helper()
	line := joinLine.FindString(c.wherry("cluster token create --role control --print-join-command"))
	m.run(strings.TrimPrefix(strings.TrimSpace(line), "sudo "))
	c.logf("%s has joined", m.name)
}

func (c *leanCluster) connect() {
	c.t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", c.all[0].file("kubeconfig"))
	if err != nil {
		c.t.Fatal(err)
	}
	config.Dial = c.lan.dial
	config.Proxy = http.ProxyURL(nil)
	if c.api, err = rest.HTTPClientFor(config); err != nil {
		c.t.Fatal(err)
	}
}

// dial connects from the LAN. The connection breaks soon after the other machine has lost its power.
func (l *lan) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	dialer := net.Dialer{
		Timeout:         3 * time.Second, // all callers try again
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 3 * time.Second, Count: 20},
	}
	err = netns.Do("/run/netns/"+l.namespace, func() (err error) {
		conn, err = dialer.DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// run runs a subtest, which the machines report to. It reports whether the subtest has passed.
func (c *leanCluster) run(name string, test func()) bool {
	outer := c.t
	defer c.reportTo(outer)
	return outer.Run(name, func(t *testing.T) {
		c.reportTo(t)
		test()
	})
}

func (c *leanCluster) reportTo(t *testing.T) {
	c.t, c.lan.t = t, t
	for _, m := range c.all {
		m.t = t
	}
}

func (c *leanCluster) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// await repeats check until it succeeds. Each minute, it logs what is missing.
func (c *leanCluster) await(what string, check func() error) {
	c.t.Helper()
	began := time.Now()
	for logged := began; ; time.Sleep(2 * time.Second) {
		err := check()
		if err == nil {
			return
		}
		if c.watch != nil {
			c.watch()
		}
		if time.Since(began) > patience || errors.Is(err, errOff) {
			c.t.Fatalf("waited %v for %s: %v", time.Since(began).Round(time.Second), what, err)
		}
		if time.Since(logged) > time.Minute {
			c.logf("waiting for %s: %v", what, err)
			logged = time.Now()
		}
	}
}

// get reads an object from a member. After an error, the next call asks another member.
func (c *leanCluster) get(path string, object any) error {
	m := c.all[c.member]
	err := c.getFrom(m, path, object)
	if err != nil && !errors.Is(err, errNotFound) {
		utilnet.CloseIdleConnectionsFor(c.api.Transport) // the member may have lost its power
		c.avoid(m)
	}
	return err
}

var errNotFound = errors.New("not found")

func (c *leanCluster) getFrom(m *machine, path string, object any) error {
	if !m.qemu.running() {
		return fmt.Errorf("%s does not run", m.name)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), 15*time.Second) // all callers try again
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+m.address()+":6443"+path, nil)
	if err != nil {
		return err
	}
	response, err := c.api.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s: %w", path, errNotFound)
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("%s on %s: %s: %s", path, m.name, response.Status, body)
	}
	return json.Unmarshal(body, object)
}

// tryWherry runs wherry in the LAN, with the member that has answered last.
func (c *leanCluster) tryWherry(args string) (string, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "ip", "netns", "exec", c.lan.namespace, "sh", "-c", "exec wherry "+args)
	cmd.Dir = c.lan.dir
	cmd.Env = []string{
		"PATH=" + c.lan.dir + ":" + os.Getenv("PATH"),
		"HOME=" + c.lan.dir,
		"KUBECONFIG=" + c.all[c.member].file("kubeconfig"),
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("wherry %s: %w: %s", args, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// wherry waits until a member has a leader, and runs a command that must succeed.
func (c *leanCluster) wherry(args string) string {
	c.t.Helper()
	c.awaitAPI()
	out, err := c.tryWherry(args)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func (c *leanCluster) awaitAPI() {
	c.t.Helper()
	c.await("the API", func() error { return c.get("/api/v1/namespaces/default", &struct{}{}) })
}

// shows waits until the output of wherry contains want, whatever its exit code, and returns the output.
func (c *leanCluster) shows(want, args string) (out string) {
	c.t.Helper()
	c.await("wherry "+args, func() error {
		c.awaitAPI()
		out, _ = c.tryWherry(args) // out has the error
		if !strings.Contains(out, want) {
			return fmt.Errorf("%q, want %q", out, want)
		}
		return nil
	})
	return out
}

// refuses runs a command that must fail, and say want.
func (c *leanCluster) refuses(want, args string) {
	c.t.Helper()
	c.awaitAPI()
	out, err := c.tryWherry(args)
	if err == nil || !strings.Contains(out, want) {
		c.t.Fatalf("wherry %s: %v: %q, want a refusal with %q", args, err, out, want)
	}
	c.logf("wherry %s: %s", args, out)
}

func (c *leanCluster) apply(manifest string) {
	c.t.Helper()
	c.wherry("apply -f - <<'EOF'\n" + manifest + "\nEOF")
}

func (c *leanCluster) machine(name string) *machine {
	c.t.Helper()
	for _, m := range c.all {
		if m.name == name {
			return m
		}
	}
	c.t.Fatalf("no machine is named %q", name)
	return nil
}

// powerOn boots the machines that are off, and waits for them.
func (c *leanCluster) powerOn(machines ...*machine) {
	c.t.Helper()
	var booting []*machine
	for _, m := range machines {
		if !m.qemu.running() {
			m.checkConsole() // the boot overwrites the file
			m.powerOn()
			booting = append(booting, m)
		}
	}
	for _, m := range booting {
		m.up()
	}
}

func (c *leanCluster) cutPower(machines ...*machine) {
	c.t.Helper()
	for _, m := range machines {
		m.cutPower()
		c.logf("%s has lost its power", m.name)
	}
}

// cut drops the packets between two machines that match an expression of nftables. The LAN still reaches both machines.
func (c *leanCluster) cut(a, b *machine, match string) {
	c.t.Helper()
	c.lan.must(fmt.Sprintf(`nft 'table bridge cuts { chain forward { type filter hook forward priority 0;
		iifname { %[1]s, %[2]s } oifname { %[1]s, %[2]s } %[3]s drop; }; }'`, a.name, b.name, match))
	c.logf("cut between %s and %s %s", a.name, b.name, match)
}

// isolate cuts a machine off from the other machines.
func (c *leanCluster) isolate(m *machine) {
	c.t.Helper()
	for _, other := range c.all {
		if other != m {
			c.cut(m, other, "")
		}
	}
	c.avoid(m)
}

// avoid makes the clients use another member.
func (c *leanCluster) avoid(m *machine) {
	if c.all[c.member] == m {
		c.member = (c.member + 1) % len(c.all)
	}
}

func (c *leanCluster) repairLinks() {
	c.t.Helper()
	c.lan.must("nft flush ruleset")
}
