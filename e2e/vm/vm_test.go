// Package vm contains tests that need a real machine: systemd, cgroup v2, DHCP, booting
// and power failures. The machines are stock Debian 12 under QEMU, without KVM, in
// their own network. `make test-vm` builds their disk images and runs the tests;
// without $WHERRY_VM they are skipped.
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

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// patience is the time limit for every condition. It is long because the machines are
// emulated.
const patience = 10 * time.Minute

const busyboxImage = "example.test/busybox:1" // on every node

// stock is the output directory of scripts/vm-image.sh. payload is a disk image with
// the installed programs and the test images.
var stock, payload string

func TestMain(m *testing.M) {
	if stock = os.Getenv("WHERRY_VM"); stock == "" {
		fmt.Println("e2e/vm: nothing to do without $WHERRY_VM; `make test-vm` sets it")
		return
	}
	code, err := runSuite(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e/vm:", err)
		code = 1
	}
	os.Exit(code)
}

func runSuite(m *testing.M) (code int, err error) {
	if os.Geteuid() != 0 {
		return 1, errors.New("the machines' network is a namespace: run this as root")
	}
	dir, err := os.MkdirTemp("", "wherry-vm-")
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := sweep(ctx); err != nil {
		return 1, err
	}
	if payload, err = makePayload(ctx, dir); err != nil {
		return 1, err
	}
	return m.Run(), nil
}

// sweep kills the machines of test runs that were killed, and removes their networks.
func sweep(ctx context.Context) error {
	old, err := filepath.Glob("/run/netns/" + namespaces + "*")
	if err != nil {
		return err
	}
	for _, path := range old {
		name := filepath.Base(path)
		if _, err := os.Stat("/proc/" + strings.TrimPrefix(name, namespaces)); err == nil {
			continue // still running, or the process ID has been reused
		}
		fmt.Println("e2e/vm: remove what a killed run has left in", name)
		if err := command(ctx, "sh", "-c", "ip netns pids "+name+" | xargs -r kill -9; ip netns del "+name); err != nil {
			return err
		}
	}
	return nil
}

// makePayload creates the disk from which a machine installs Wherry: the files that
// `make install` writes, and the test image.
func makePayload(ctx context.Context, dir string) (string, error) {
	bin := os.Getenv("WHERRY_BIN")
	if bin == "" {
		return "", errors.New("$WHERRY_BIN must name the directory of the built programs; `make test-vm` builds them and sets it")
	}
	root := filepath.Join(dir, "payload")
	// Without Go, make installs bin/ as it is.
	if err := command(ctx, "make", "-C", "../..", "GO=no-such-program", "WHERRY_BIN="+bin, "DESTDIR="+root, "install"); err != nil {
		return "", err
	}
	busybox, err := testimage.Busybox()
	if err != nil {
		return "", err
	}
	if err := os.Mkdir(filepath.Join(root, "root"), 0o700); err != nil {
		return "", err
	}
	// The scripts that `make uninstall` calls, for machines without make.
	src := filepath.Join(root, "root", "wherry")
	if err := errors.Join(os.MkdirAll(src, 0o755), command(ctx, "cp", "-r", "../../scripts", "../../packaging", src)); err != nil {
		return "", err
	}
	if err := testimage.WriteFile(filepath.Join(root, "root", "images.tar"), testimage.WriteOCI,
		map[string]*testimage.Image{busyboxImage: busybox}); err != nil {
		return "", err
	}
	disk := filepath.Join(dir, "payload.img")
	return disk, errors.Join(command(ctx, "mke2fs", "-q", "-t", "ext4", "-d", root, disk, "512M"), os.RemoveAll(root))
}

// command runs a program on this machine; the error includes its output.
func command(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}
