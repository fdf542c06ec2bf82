package vm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// errOff means that a machine is powered off.
var errOff = errors.New("the machine is off")

// machine is one virtual machine, vmN.
type machine struct {
	t    *testing.T
	lan  *lan
	n    int
	name string
	disk string
	qemu *process
}

// machines boots n stock machines and installs Wherry on them.
func (l *lan) machines(n int) []*machine {
	l.t.Helper()
	var all []*machine
	for i := 1; i <= n; i++ {
		m := &machine{t: l.t, lan: l, n: i, name: fmt.Sprintf("vm%d", i)}
		m.disk = filepath.Join(l.dir, m.name+".qcow2")
		if err := command(l.t.Context(), "qemu-img", "create", "-q", "-f", "qcow2", "-b", filepath.Join(stock, "stock.img"), "-F", "raw",
			m.disk); err != nil {
			l.t.Fatal(err)
		}
		l.ip("netns", "exec", l.namespace, "ip", "tuntap", "add", m.name, "mode", "tap")
		l.ip("-n", l.namespace, "link", "set", m.name, "master", bridge, "up")
		all = append(all, m)
		l.t.Cleanup(func() {
			if l.t.Failed() {
				m.lastWords()
			}
			m.cutPower()
		})
		m.powerOn()
	}
	for _, m := range all {
		m.up()
		m.run("mount -o ro /dev/vdb /mnt && cp -a /mnt/usr /mnt/root / && umount /mnt && systemctl daemon-reload")
	}
	return all
}

// powerOn starts the machine without waiting for the boot; see up.
func (m *machine) powerOn() {
	m.t.Helper()
	m.qemu = m.lan.start(m.name, "qemu-system-x86_64",
		"-M", "q35", "-accel", "tcg,thread=multi,tb-size=256", "-cpu", "max", "-m", "1024", "-nodefaults", "-display", "none",
		"-serial", "file:"+filepath.Join(m.lan.dir, m.name+".console"),
		"-kernel", filepath.Join(stock, "vmlinuz"), "-initrd", filepath.Join(stock, "initrd.img"),
		"-append", "console=ttyS0 panic=5 mitigations=off nokaslr tsc=unstable no_timer_check systemd.log_color=0 vm.name="+m.name,
		// Data that the guest has flushed survives a power cut; other data is lost.
		"-drive", "file="+m.disk+",if=none,id=disk,cache=writeback", "-device", "virtio-blk-pci,drive=disk",
		"-drive", "file="+payload+",format=raw,if=none,id=payload,readonly=on", "-device", "virtio-blk-pci,drive=payload",
		"-netdev", "tap,id=net,ifname="+m.name+",script=no,downscript=no", "-device", "virtio-net-pci,netdev=net,addr=0x5,mac="+mac(m.n),
		"-device", "virtio-rng-pci")
}

// up waits until the machine accepts commands.
func (m *machine) up() {
	m.t.Helper()
	began := time.Now()
	eventually(m.t, func() error { _, err := m.try("true"); return err })
	m.t.Logf("%s is up after %v", m.name, time.Since(began).Round(time.Second))
}

// cutPower simulates a power failure.
func (m *machine) cutPower() { m.qemu.kill() }

// powerOff shuts the machine down regularly and waits until it is off. /root/poweroff then has the
// uptime at the command.
func (m *machine) powerOff() {
	m.t.Helper()
	if _, err := m.try(`cut -d" " -f1 /proc/uptime >/root/poweroff; sync; systemctl poweroff`); err != nil {
		m.t.Log(err) // the connection may close before the response arrives
	}
	select {
	case <-m.qemu.done:
	case <-time.After(patience):
		m.t.Fatalf("%s is not off after %v", m.name, patience)
	}
}

// try runs a shell command on the machine and returns its output. It uses the machine's
// link-local IPv6 address, which does not depend on the router.
func (m *machine) try(script string) (string, error) {
	select {
	case <-m.qemu.done:
		return "", fmt.Errorf("%s: %w", m.name, errOff)
	default:
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.t.Context()), patience) // usable in cleanup functions
	defer cancel()
	host := fmt.Sprintf("root@fe80::5054:ff:fe77:%x%%%s", m.n, bridge)
	cmd := exec.CommandContext(ctx, "ip", "netns", "exec", m.lan.namespace, "ssh", "-i", filepath.Join(stock, "id"), "-o",
		"StrictHostKeyChecking=no",
		"-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR", "-o", "ConnectTimeout=60", "-o", "ServerAliveInterval=20", host,
		"export KUBECONFIG=/etc/wherry/admin.kubeconfig\n"+script)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %s: %w: %s%s", m.name, script, err, out, errs.String())
	}
	return strings.TrimSpace(string(out)), err
}

// run is like try, but fails the test on an error.
func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatal(err)
	}
	return out
}

// is waits until a command's output contains want.
func (m *machine) is(want, script string) {
	m.t.Helper()
	eventually(m.t, func() error {
		out, err := m.try(script)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%s: %s: %q, want %q", m.name, script, out, want)
		}
		return err
	})
}

// lastWords logs information about the machine after a failed test.
func (m *machine) lastWords() {
	console, err := os.ReadFile(filepath.Join(m.lan.dir, m.name+".console"))
	if err != nil {
		m.t.Log(err)
	}
	m.t.Logf("%s's console:\n%s", m.name, console[max(0, len(console)-2000):])
	out,
		err := m.try(
		"systemctl status controld noded wherry-pods --no-pager -n 0; journalctl -u controld -u noded -u wherry-pods --no-pager -n 60")
	m.t.Logf("%s: %v\n%s", m.name, err, out)
}

// cluster creates a cluster with the commands in the README: member runs the control
// plane, and nodes run pods.
func cluster(member *machine, nodes ...*machine) {
	member.t.Helper()
	member.run("controld init && systemctl enable --now controld")
	token := member.run("wherry cluster token create --role node")
	for _, n := range nodes {
		n.run("echo '" + token + "' >node.token && noded join " + member.name +
			":7443 --token-file node.token && systemctl enable --now noded")
	}
	eventually(member.t, func() error {
		out, err := member.try("wherry get nodes --no-headers")
		if ready := strings.Count(out, " Ready "); err == nil && ready != len(nodes) {
			err = fmt.Errorf("%d nodes are Ready, want %d:\n%s", ready, len(nodes), out)
		}
		return err
	})
	member.run("wherry image import images.tar")
}

// apply creates objects from a manifest.
func (m *machine) apply(manifest string) {
	m.t.Helper()
	m.run("wherry apply -f - <<'EOF'\n" + manifest + "\nEOF")
}
