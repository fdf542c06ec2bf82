// Package vm contains tests that need a real machine: systemd, cgroup v2, DHCP, booting
// and power failures. The machines are stock Debian 12 and 13 under QEMU, in
// their own network. `make suite NAME=vm` builds their disk images and runs the tests;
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
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// patience is the time limit for every condition. It is long because the machines may be
// emulated.
const patience = 10 * time.Minute

const busyboxImage = "example.test/busybox:1" // on every node

// The platforms are directories of scripts/vm-image.sh.
const (
	debian12    = "debian12-amd64"
	debian12ARM = "debian12-arm64"
	debian13    = "debian13-amd64"
)

var (
	images string // the directory that scripts/vm-image.sh has filled
	// The systems that machines boot: Debian 12 alone, with Wherry's package, and with Docker and NetworkManager.
	stock, installed, crowded system
	// guarded is Debian 13 with firewalld and Docker at their defaults.
	guarded system
)

// system is what a machine boots.
type system struct {
	platform string
	image    string
	payload  string // a disk image whose files the machine copies to /root; may be empty
	memory   int    // in MiB; 0 means 1 GiB
	// counted means that an emulated machine's clock advances by a nanosecond for each instruction, and in real time only while the machine
	// is idle. A CPU limit then allows about as much work as on real hardware. The clock falls behind.
	counted bool
	// lean means that the image is lean.img of scripts/vm-image.sh, whose machines have a second disk: see lossyDisk.
	lean bool
	// prepare creates image and payload if they are missing; it may be nil.
	prepare func() error
}

func TestMain(m *testing.M) {
	images = os.Getenv("WHERRY_VM")
	if images == "" {
		fmt.Println("e2e/vm: nothing to do without $WHERRY_VM; `make suite NAME=vm` sets it")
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
	ctx := context.Background()
	if err := sweep(ctx); err != nil {
		return 1, err
	}
	deb := os.Getenv("WHERRY_PACKAGE")
	if deb == "" {
		return 1, errors.New("$WHERRY_PACKAGE must name the Debian package; `make suite NAME=vm` builds the package and sets the variable")
	}
	prepare := sync.OnceValue(func() error {
		busybox, err := testimage.Busybox()
		if err != nil {
			return err
		}
		if _, err := makePayload(ctx, dir, deb, busybox); err != nil {
			return err
		}
		return command(ctx, "unshare", "--mount", "sh", "-ec", preinstall, "sh", stock.image, installed.image, dir)
	})
	payload := filepath.Join(dir, "payload.img")
	stock = system{platform: debian12, image: filepath.Join(images, debian12, "stock.img"), payload: payload, prepare: prepare}
	crowded = system{platform: debian12, image: filepath.Join(images, debian12, "crowded.img"), payload: payload, prepare: prepare}
	installed = system{platform: debian12, image: filepath.Join(dir, "installed.img"), prepare: prepare}
	guarded = system{platform: debian13, image: filepath.Join(images, debian13, "guarded.img"), memory: 3 << 10}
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

// preinstall copies the disk image $1 to $2 and installs the payload of the directory $3 in the copy, which is much
// faster than on every emulated machine.
const preinstall = `
cp --sparse=always "$1" "$2"
mkdir "$3/root"
mount -o loop "$2" "$3/root"
cp "$3"/payload/* "$3/root/root/"
chroot "$3/root" apt-get install -y /root/wherry.deb
umount "$3/root"`

// makePayload writes wherry.deb and the archives of images to dir/payload, and returns a disk image with these files.
func makePayload(ctx context.Context, dir, deb string, busybox *testimage.Image) (string, error) {
	root, disk := filepath.Join(dir, "payload"), filepath.Join(dir, "payload.img")
	if err := command(ctx, "install", "-D", "-m", "644", deb, filepath.Join(root, "wherry.deb")); err != nil {
		return "", err
	}
	for file, name := range map[string]string{"images.tar": busyboxImage, "upstream.tar": upstreamImage} {
		archive := map[string]*testimage.Image{name: busybox}
		if err := testimage.WriteFile(filepath.Join(root, file), testimage.WriteDocker, archive); err != nil {
			return "", err
		}
	}
	return disk, makeDisk(ctx, disk, root)
}

// makeDisk writes a disk image with the files of a directory.
func makeDisk(ctx context.Context, disk, dir string) error {
	return command(ctx, "mke2fs", "-q", "-t", "ext4", "-d", dir, disk, "1G")
}

// command runs a program on this machine; the error includes its output.
func command(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}
