package replicas

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/replicalink"
)

var kernels = []string{"6.1", "6.12"}

// system is a kernel, and the file system of the disk that has the volumes' images.
type system struct{ kernel, fileSystem string }

// guest is a virtual machine with one processor and 320 MiB. Its disk is mounted at /disk, DRBD is loaded, and a WireGuard
// link leads to its peer.
type guest struct {
	t     *testing.T
	sys   system
	n     int
	dir   string
	hub   *hub
	peer  *guest
	key   *ecdh.PrivateKey
	agent atomic.Pointer[rpc.Client]
	// cutPower ends QEMU. The disk retains all that it has received, flushed or not.
	cutPower func()
	// onReplicaLink makes volumes use the link of package replicalink, which the test must set up.
	onReplicaLink bool
}

// bootPair boots two guests. At the end, the test fails if a kernel has reported a hung task, a bug or a lack of memory.
func bootPair(t *testing.T, sys system) [2]*guest {
	t.Helper()
	var pair [2]*guest
	network := &hub{ports: map[*guest]net.Conn{}}
	for i := range pair {
		key, err := ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		g := &guest{t: t, sys: sys, n: i + 1, dir: t.TempDir(), hub: network, key: key}
		pair[i] = g
		const script = `PATH=$PATH:/usr/sbin:/sbin; truncate -s 2G "$2"; "mkfs.$1" -q "$2"`
		if out, err := exec.Command("sh", "-ec", script, "sh", sys.fileSystem, g.path("disk")).CombinedOutput(); err != nil {
			t.Fatalf("create the disk of %v: %v: %s", g, err, out)
		}
		g.powerOn()
		t.Cleanup(func() {
			g.checkConsole()
			g.cutPower()
		})
	}
	pair[0].peer, pair[1].peer = pair[1], pair[0]
	for _, g := range pair {
		g.up()
	}
	return pair
}

func (g *guest) String() string { return "g" + strconv.Itoa(g.n) }

func (g *guest) path(name string) string { return filepath.Join(g.dir, name) }

// address returns the guest's address on the WireGuard link.
func (g *guest) address() string {
	if g.onReplicaLink {
		return replicalink.Address(g.String()).String()
	}
	return "10.2.0." + strconv.Itoa(g.n)
}

// powerOn starts QEMU without waiting for the boot; see up.
func (g *guest) powerOn() {
	g.t.Helper()
	agent, network := g.listen("agent"), g.listen("network")
	defer agent.Close()
	defer network.Close()
	// With newer processors, Linux copies memory with an instruction that QEMU emulates byte by byte.
	accel := "tcg,tb-size=256"
	cpu := "Westmere"
	if os.Getenv("WHERRY_KVM") == "1" {
		accel = "kvm"
		cpu = "host"
	}
	qemu := exec.Command("qemu-system-x86_64",
		"-M", "q35", "-accel", accel, "-cpu", cpu, "-m", "320", "-nodefaults", "-display", "none", "-no-reboot",
		"-chardev", "file,id=console,append=on,path="+g.path("console"), "-serial", "chardev:console",
		"-kernel", filepath.Join(images, g.sys.kernel, "vmlinuz"), "-initrd", filepath.Join(images, g.sys.kernel, "initrd.img"),
		// On a busy host, the calibration of the TSC goes wrong, and the watchdogs of the processor report stalls.
		"-append", "console=ttyS0 loglevel=5 panic=-1 mitigations=off nokaslr norandmaps tsc=unstable no_timer_check "+
			"cryptomgr.notests nosoftlockup rcupdate.rcu_cpu_stall_suppress=1",
		"-drive", "if=virtio,format=raw,readonly=on,file="+filepath.Join(images, "root.img"),
		"-drive", "if=virtio,format=raw,readonly=on,file="+payload,
		"-drive", "if=virtio,format=raw,cache=unsafe,file="+g.path("disk"),
		"-netdev", "stream,id=net,server=off,addr.type=unix,addr.path="+g.path("network"),
		"-device", fmt.Sprintf("virtio-net-pci,netdev=net,romfile=,mac=52:54:00:77:00:%02x", g.n),
		"-chardev", "socket,id=agent,path="+g.path("agent"), "-device", "virtio-serial-pci", "-device", "virtserialport,chardev=agent",
		"-device", "virtio-rng-pci")
	qemu.Stderr = os.Stderr
	qemu.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := qemu.Start(); err != nil {
		g.t.Fatal(err)
	}
	var forwarding sync.WaitGroup
	g.cutPower = sync.OnceFunc(func() {
		_ = qemu.Process.Kill() // it may have ended by itself
		_ = qemu.Wait()         // reports the signal
		forwarding.Wait()
	})
	g.agent.Store(rpc.NewClient(g.accept(agent)))
	frames := g.accept(network)
	forwarding.Go(func() { g.hub.serve(g, frames) })
}

func (g *guest) listen(name string) *net.UnixListener {
	g.t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: g.path(name)})
	if err == nil {
		err = l.SetDeadline(time.Now().Add(patience))
	}
	if err != nil {
		g.t.Fatal(err)
	}
	return l
}

func (g *guest) accept(l net.Listener) net.Conn {
	g.t.Helper()
	conn, err := l.Accept()
	if err != nil {
		g.cutPower()
		g.t.Fatalf("QEMU of %v has not connected: %v", g, err)
	}
	return conn
}

// up waits for the boot, and sets the guest up.
func (g *guest) up() {
	g.t.Helper()
	encode := base64.StdEncoding.EncodeToString
	g.run(`modprobe drbd usermode_helper=/bin/true
		modprobe dm-mod
		mount -t %s /dev/vdc /disk
		ip address add 10.1.0.%d/24 dev eth0
		ip link set eth0 up
		ip link add wg0 type wireguard
		echo %s >/run/key
		wg set wg0 listen-port 51820 private-key /run/key peer %s endpoint 10.1.0.%d:51820 allowed-ips %s
		ip address add %s/24 dev wg0
		ip link set wg0 up`,
		g.sys.fileSystem, g.n, encode(g.key.Bytes()), encode(g.peer.key.PublicKey().Bytes()), g.peer.n, g.peer.address(), g.address())
}

// call calls a method of the agent.
func (g *guest) call(method string, args, reply any) error {
	done := make(chan error, 1)
	go func() { done <- g.agent.Load().Call("Agent."+method, args, reply) }() // ends with QEMU at the latest
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("%v: %s %v: %w", g, method, args, err)
		}
		return nil
	case <-time.After(patience):
		return fmt.Errorf("%v: %s %v: no answer after %v", g, method, args, patience)
	}
}

// must is like call, but fails the test on an error.
func (g *guest) must(method string, args any) string {
	g.t.Helper()
	reply := new(string)
	if err := g.call(method, args, reply); err != nil {
		g.t.Fatal(err)
	}
	return *reply
}

// try runs a shell script.
func (g *guest) try(format string, args ...any) error {
	return g.call("Run", fmt.Sprintf(format, args...), new(string))
}

// run runs a shell script that must succeed, and returns its output.
func (g *guest) run(format string, args ...any) string {
	g.t.Helper()
	return g.must("Run", fmt.Sprintf(format, args...))
}

// sum adds the numbers that follow a regular expression in a file such as /proc/meminfo.
func (g *guest) sum(file, names string) int {
	g.t.Helper()
	total := 0
	for _, match := range regexp.MustCompile(`(?m)^(?:`+names+`) +(\d+)`).FindAllStringSubmatch(g.must("Read", file), -1) {
		n, err := strconv.Atoi(match[1])
		if err != nil {
			g.t.Fatal(err)
		}
		total += n
	}
	return total
}

// flushes returns how many flushes the guest's disk has completed.
func (g *guest) flushes() int {
	g.t.Helper()
	n, err := strconv.Atoi(strings.Fields(g.must("Read", "/sys/block/vdc/stat"))[15])
	if err != nil {
		g.t.Fatal(err)
	}
	return n
}

var kernelTrouble = regexp.MustCompile(`.*(blocked for more than|BUG|Oops|WARNING:|Kernel panic|Out of memory|ASSERT).*`)

// checkConsole fails the test if the kernel has reported trouble. After any failure, it logs the stacks of the blocked tasks:
// they show whether the guest is deadlocked or only slow.
func (g *guest) checkConsole() {
	console, err := os.ReadFile(g.path("console"))
	if err != nil {
		g.t.Error(err)
	}
	if lines := kernelTrouble.FindAllString(string(console), 20); len(lines) > 0 {
		g.t.Errorf("the kernel of %v reports:\n%s", g, strings.Join(lines, "\n"))
	}
	if !g.t.Failed() {
		return
	}
	state := new(string)
	if err := g.call("Run", "echo w >/proc/sysrq-trigger; cat /proc/drbd /proc/meminfo; dmesg | tail -n 300", state); err != nil {
		g.t.Log(err)
		state = new(string) // a late answer may still arrive
	}
	g.t.Logf("console of %v:\n%s\nstate of %v:\n%s", g, console[max(0, len(console)-20000):], g, *state)
}
