package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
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
	sys  system
	n    int
	name string
	disk string
	qemu *process
	// lossy serves the second disk of a lean machine.
	lossy *process
}

// machines boots n machines on which the package is installed.
func (l *lan) machines(n int) []*machine {
	l.t.Helper()
	return l.boot(installed, n)
}

// boot boots n machines.
func (l *lan) boot(sys system, n int) []*machine {
	l.t.Helper()
	if sys.prepare != nil {
		if err := sys.prepare(); err != nil {
			l.t.Fatal(err)
		}
	}
	var all []*machine
	for i := 1; i <= n; i++ {
		m := l.machine(sys, i)
		m.create()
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
		m.is(m.address()+"/", "ip -4 -o addr")
		if sys.payload != "" {
			m.run("mount -o ro /dev/vdb /mnt && cp /mnt/*.* . && umount /mnt")
		}
	}
	return all
}

func (l *lan) machine(sys system, n int) *machine {
	name := fmt.Sprintf("vm%d", n)
	return &machine{t: l.t, lan: l, sys: sys, n: n, name: name, disk: filepath.Join(l.dir, name+".qcow2")}
}

// create creates the machine's disk and its port in the LAN.
func (m *machine) create() {
	m.t.Helper()
	if err := command(m.t.Context(), "qemu-img", "create", "-q", "-f", "qcow2", "-b", m.sys.image, "-F", "raw", m.disk); err != nil {
		m.t.Fatal(err)
	}
	m.lan.ip("netns", "exec", m.lan.namespace, "ip", "tuntap", "add", m.name, "mode", "tap")
	m.lan.ip("-n", m.lan.namespace, "link", "set", m.name, "master", bridge, "up")
}

// emulationParameters are kernel parameters that save an emulated machine time, and keep it from taking a busy host for a hang.
const emulationParameters = " mitigations=off nokaslr norandmaps cryptomgr.notests no_timer_check nosoftlockup " +
	"rcupdate.rcu_cpu_stall_suppress=1 systemd.default_timeout_start_sec=10min"

// powerOn starts the machine without waiting for the boot; see up. As under Vagrant, the machine has two network cards.
// The first is behind a NAT, has the address 10.0.2.15 on every machine, and has the default route. The second is in the LAN.
func (m *machine) powerOn() {
	m.t.Helper()
	program, board, console := "qemu-system-x86_64", "q35", "ttyS0"
	if m.sys.platform == debian12ARM {
		program, board, console = "qemu-system-aarch64", "virt", "ttyAMA0"
	}
	processor, parameters := m.sys.processor()
	if m.sys.lean {
		parameters += leanParameters
	}
	args := []string{
		"-M", board, "-m", strconv.Itoa(cmp.Or(m.sys.memory, 1024)), "-nodefaults", "-display", "none",
		"-serial", "file:" + filepath.Join(m.lan.dir, m.name+".console"),
		"-kernel", filepath.Join(images, m.sys.platform, "vmlinuz"), "-initrd", filepath.Join(images, m.sys.platform, "initrd.img"),
		"-append", "console=" + console + " quiet panic=5 " + parameters + emulationParameters + " vm.name=" + m.name,
		"-netdev", "user,id=nat,ipv6=off", "-device", "virtio-net-pci,netdev=nat,addr=0x3,romfile=",
		"-netdev", "tap,id=net,ifname=" + m.name + ",script=no,downscript=no",
		"-device", "virtio-net-pci,netdev=net,addr=0x5,romfile=,mac=" + mac(m.n),
		// A power cut loses only the data in the guest's own cache.
		"-drive", "file=" + m.disk + ",if=none,id=disk,cache=writeback", "-device", "virtio-blk-pci,drive=disk",
		"-device", "virtio-rng-pci",
	}
	args = append(args, strings.Fields(processor)...)
	if m.sys.lean {
		args = append(args, "-drive", "if=none,id=lossy,"+m.startLossyDisk(), "-device", "virtio-blk-pci,drive=lossy",
			"-monitor", "unix:"+m.file("monitor")+",server=on,wait=off")
	}
	if m.sys.payload != "" {
		args = append(args,
			"-drive", "file="+m.sys.payload+",format=raw,if=none,id=payload,readonly=on", "-device", "virtio-blk-pci,drive=payload")
	}
	m.qemu = m.lan.start(m.name, program, args...)
}

// processor returns QEMU's options for the processor, and the kernel's parameters for its clock. The emulated models are old:
// on newer models, Linux copies memory with an instruction that QEMU emulates byte by byte. Nehalem also lacks the instructions for AES,
// which QEMU emulates slowly.
func (s system) processor() (options, clock string) {
	const emulator = "-accel tcg,tb-size=1024 " // Wherry's programs would overflow a smaller cache of translated code
	switch {
	case s.platform == debian12ARM:
		return emulator + "-cpu cortex-a72", "" // as in a Raspberry Pi 4
	case os.Getenv("WHERRY_KVM") == "1":
		return "-accel kvm -cpu host", ""
	case s.counted:
		return emulator + "-cpu Westmere -icount shift=0", "tsc=reliable"
	default:
		return emulator + "-cpu Nehalem", hostClock()
	}
}

// address returns the machine's address in the LAN.
func (m *machine) address() string { return network + strconv.Itoa(m.lan.lease+m.n) }

// pinAddress ends DHCP until the next boot. The machine keeps its address.
func (m *machine) pinAddress() {
	m.t.Helper()
	m.run("pkill dhclient; ip addr replace " + m.address() + "/24 dev enp0s5 valid_lft forever preferred_lft forever")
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

// file returns the path of a file that belongs to the machine.
func (m *machine) file(extension string) string {
	return filepath.Join(m.lan.dir, m.name+"."+extension)
}

// powerOff shuts the machine down regularly and waits until it is off. /root/poweroff then has the
// uptime at the command.
func (m *machine) powerOff() {
	m.t.Helper()
	if _, err := m.try(`cut -d" " -f1 /proc/uptime >/root/poweroff; sync -f /root; systemctl poweroff`); err != nil {
		m.t.Log(err) // the connection may close before the response arrives
	}
	select {
	case <-m.qemu.done:
	case <-time.After(patience):
		m.t.Fatalf("%s is not off after %v", m.name, patience)
	}
}

// try runs a shell command on the machine and returns its output.
func (m *machine) try(script string) (string, error) { return m.ssh(patience, script) }

// ssh uses the machine's link-local IPv6 address, which does not depend on the router.
func (m *machine) ssh(limit time.Duration, script string, options ...string) (string, error) {
	if !m.qemu.running() {
		return "", fmt.Errorf("%s: %w", m.name, errOff)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.t.Context()), limit) // usable in cleanup functions
	defer cancel()
	host := fmt.Sprintf("root@fe80::5054:ff:fe77:%x%%%s", m.n, bridge)
	args := append([]string{
		"netns", "exec", m.lan.namespace, "ssh", "-i", filepath.Join(images, "id"), "-o", "StrictHostKeyChecking=no",
		"-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR", "-o", "ConnectTimeout=60", "-o", "ServerAliveInterval=20",
		// Share one connection per boot: a login takes an emulated machine longer than most commands.
		"-o", "ControlMaster=auto", "-o", "ControlPersist=30", "-S", filepath.Join(m.lan.dir, strconv.Itoa(m.qemu.Pid)),
	}, options...)
	cmd := exec.CommandContext(ctx, "ip", append(args, host, script)...)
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
	return m.runWithin(patience, script)
}

// runWithin is like run, for a command that does more than wait for one condition.
func (m *machine) runWithin(limit time.Duration, script string) string {
	m.t.Helper()
	out, err := m.ssh(limit, script)
	if err != nil {
		m.t.Fatal(err)
	}
	return out
}

// is waits until a command's output contains want.
func (m *machine) is(want, script string) {
	m.t.Helper()
	await(m.t, want, script, m.try)
}

// lastWords logs information about the machine after a failed test.
func (m *machine) lastWords() {
	for _, file := range []string{m.name + ".log", m.name + ".console"} { // from QEMU, and from the machine
		text, err := os.ReadFile(filepath.Join(m.lan.dir, file))
		m.t.Logf("%s: %v\n%s", file, err, text[max(0, len(text)-2000):])
	}
	out, err := m.try(
		"systemctl status controld noded wherry-pods --no-pager -n 0; journalctl -u controld -u noded -u wherry-pods --no-pager -n 60")
	m.t.Logf("%s: %v\n%s", m.name, err, out)
}

// joinLine finds the command for further machines in the output of `wherry cluster create`.
var joinLine = regexp.MustCompile(`(?m)^.*wherry cluster join .*$`)

// cluster creates a cluster with the commands in the README: member runs the control
// plane, and nodes run pods.
func cluster(member *machine, nodes ...*machine) {
	member.t.Helper()
	create := "wherry cluster create"
	if !slices.Contains(nodes, member) {
		create += " --control-only"
	}
	join := joinLine.FindString(member.run(create))
	member.configure(slowNodes)
	for _, n := range nodes {
		if n != member {
			n.run(join)
		}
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

// slowNodes are settings with which a busy node is not lost, and pods stay on their machines however long a boot takes.
const slowNodes = `node-monitor-grace-period: 2m, default-unreachable-toleration-seconds: "86400", ` +
	`default-not-ready-toleration-seconds: "86400"`

// configure changes settings of the cluster, which are given as "KEY: VALUE, …".
func (m *machine) configure(settings string) {
	m.t.Helper()
	m.run("wherry -n kube-system patch configmap wherry -p 'data: {" + settings + "}'")
}

// apply creates objects from a manifest.
func (m *machine) apply(manifest string) {
	m.t.Helper()
	m.run("wherry apply -f - <<'EOF'\n" + manifest + "\nEOF")
}

// kubeconfig writes a file with which an administrator reaches this member from the LAN, and returns its path.
func (m *machine) kubeconfig() string {
	m.t.Helper()
	server := regexp.MustCompile(`server: .*`)
	text := server.ReplaceAllString(m.run("wherry cluster kubeconfig"), "server: https://"+m.address()+":6443")
	file := filepath.Join(m.lan.dir, "kubeconfig")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
	return file
}
