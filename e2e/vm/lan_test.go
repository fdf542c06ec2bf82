package vm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// lan simulates a home network in its own network namespace: a bridge, and a router
// that assigns addresses and names to the machines and can be switched off.
type lan struct {
	t         *testing.T
	dir       string
	namespace string
	router    *process
	// lease is added to a machine's number to get the last byte of its address.
	lease int
}

const (
	namespaces = "wherry-vm-" // followed by the test's process ID
	network    = "10.77.0."
	routerAddr = network + "1"
	bridge     = "br-vm"
)

func newLAN(t *testing.T) *lan {
	t.Helper()
	l := &lan{t: t, dir: t.TempDir(), namespace: namespaces + strconv.Itoa(os.Getpid()), lease: 10}
	t.Cleanup(l.close)
	l.create()
	l.routerOn()
	return l
}

func (l *lan) create() {
	l.t.Helper()
	l.ip("netns", "add", l.namespace)
	for _, args := range []string{"link set lo up", "link add " + bridge + " type bridge", "addr add " + routerAddr + "/24 dev " + bridge,
		"link set " + bridge + " up"} {
		l.ip(append([]string{"-n", l.namespace}, strings.Fields(args)...)...)
	}
}

func (l *lan) ip(args ...string) {
	l.t.Helper()
	if err := command(l.t.Context(), "ip", args...); err != nil {
		l.t.Fatal(err)
	}
}

// try runs a shell command on a computer in the LAN that is not part of the cluster.
func (l *lan) try(script string) (string, error) {
	out, err := exec.CommandContext(l.t.Context(), "ip", "netns", "exec", l.namespace, "sh", "-c", script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// is waits until the output of a command in the LAN contains want.
func (l *lan) is(want, script string) {
	l.t.Helper()
	await(l.t, want, script, l.try)
}

// routerOn starts the router. It assigns machine N the address 10.77.0.(lease+N) and
// the name vmN.
func (l *lan) routerOn() {
	l.t.Helper()
	args := []string{
		"--keep-in-foreground", "--conf-file=/dev/null", "--pid-file", "--leasefile-ro", "--no-resolv", "--no-hosts",
		"--interface=" + bridge, "--bind-interfaces",
		"--domain=home", "--local=/home/", "--dhcp-range=" + network + "10," + network + "99,2m", "--dhcp-option=6," + routerAddr,
		"--dhcp-option=3", // the machines' other card has the default route
		"--log-facility=" + filepath.Join(l.dir, "router.log"),
	}
	for n := 1; n <= 2; n++ {
		address := network + strconv.Itoa(l.lease+n)
		args = append(args, fmt.Sprintf("--dhcp-host=%s,vm%d,%s", mac(n), n, address),
			fmt.Sprintf("--host-record=vm%d,vm%d.home,%s", n, n, address))
	}
	l.router = l.start("router", "dnsmasq", args...)
}

func (l *lan) routerOff() {
	l.router.kill()
	l.router = nil
}

func mac(n int) string { return fmt.Sprintf("52:54:00:77:00:%02x", n) }

// process is a program in the network's namespace that keeps running after the call
// that started it.
type process struct {
	*os.Process
	done chan struct{} // closed when the process has ended
}

// start starts a program in the network's namespace and writes its output to NAME.log.
func (l *lan) start(name, program string, args ...string) *process {
	l.t.Helper()
	out, err := os.Create(filepath.Join(l.dir, name+".log"))
	if err != nil {
		l.t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.Command("ip", append([]string{"netns", "exec", l.namespace, program}, args...)...)
	cmd.Stdout, cmd.Stderr = out, out
	// In a session of its own, a machine does not receive an interrupt of the test, and gets as much processor time as any other
	// program on a busy machine.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	p := &process{Process: cmd.Process, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		_ = cmd.Wait() // the error usually reports the kill
	}()
	return p
}

func (p *process) running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// kill kills the process and waits until it has exited.
func (p *process) kill() {
	if p == nil {
		return
	}
	_ = p.Kill() // it may have exited already
	<-p.done
}

// close removes the network. The machines have been killed before.
func (l *lan) close() {
	l.router.kill()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := command(ctx, "ip", "netns", "del", l.namespace); err != nil {
		l.t.Error(err)
	}
}

// eventually repeats check until it succeeds.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for {
		began := time.Now()
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) || errors.Is(err, errOff) {
			t.Fatal(err)
		}
		// An emulated machine needs seconds to start wherry, and makes little other progress meanwhile.
		time.Sleep(min(time.Second+time.Since(began), 10*time.Second))
	}
}

// await repeats a script until its output contains want.
func await(t *testing.T, want, script string, try func(string) (string, error)) {
	t.Helper()
	eventually(t, func() error {
		out, err := try(script)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%s: %q, want %q", script, out, want)
		}
		return err
	})
}
