package vm

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/image/imagearchive"
	imagestore "github.com/wherry-project/wherry/internal/runtime/images"
)

var (
	furtherImages = flag.String("images", "", "the directory with the archives of the NFS servers' images")
	sample        = flag.String("sample", "1", "TestKubernetesSuite runs one in so many tests")
	focus         = flag.String("focus", "", "TestKubernetesSuite runs only tests whose name matches this regular expression")
)

// delayPods delays each packet for a pod by 30 ms. The suite's SCTP server closes a connection at once, and its client fails
// unless it has written by then. Without a delay, a machine with one processor runs the server first.
const delayPods = `modprobe sch_netem
	echo 'ACTION=="add", SUBSYSTEM=="net", KERNEL=="whp*", RUN+="/sbin/tc qdisc add dev %k root netem delay 30ms"' \
		>/etc/udev/rules.d/90-delay.rules
	udevadm control --reload`

// TestKubernetesSuite runs the areas of Kubernetes' end-to-end suite that need more of a kernel than a testbed can count on, and
// writes the results into docs/reference/conformance.md. e2e/conformance/machines.go names the tests.
func TestKubernetesSuite(t *testing.T) {
	dir := os.Getenv("WHERRY_SUITE")
	if _, err := os.Stat(filepath.Join(dir, "runner")); err != nil {
		t.Fatalf("$WHERRY_SUITE must name the directory of Kubernetes' suite; `make suite NAME=kernel` sets it: %v", err)
	}
	own := filepath.Join(dir, "images.tar")
	t.Run("nfs", func(t *testing.T) {
		archives, err := filepath.Glob(filepath.Join(*furtherImages, "*.tar"))
		if err != nil {
			t.Fatal(err)
		}
		archives = append(archives, own)
		all := newLAN(t).boot(withLayers(t, archives...), 2)
		for _, m := range all {
			m.run("modprobe nfsd") // a pod cannot load the module of its server
		}
		cluster(all[0], all...)
		runArea(all, "vm-nfs", 4, archives...)
	})
	t.Run("network", func(t *testing.T) {
		all := newLAN(t).boot(withLayers(t, own), 2)
		all[0].run(dualStack)
		for _, m := range all {
			m.run(fmt.Sprintf("ip address add fd00:77::%d/64 dev enp0s5 nodad && mkdir -p /etc/wherry && "+
				"echo 'advertise-address: %s,fd00:77::%[1]d' >>/etc/wherry/noded.yaml", m.n, m.address()))
			m.run(delayPods)
		}
		cluster(all[0], all...)
		runArea(all, "vm-network", 1, own) // more would slow the probes of network policies beyond their ten seconds
	})
	t.Run("resources", func(t *testing.T) {
		m := countingMachine(t)
		m.run("wherry image import upstream.tar")
		runArea([]*machine{m}, "vm-resources", 4)
	})
}

// withLayers returns a system with Wherry's package whose node has the layers of image archives. An import then only
// verifies the layers, which takes an emulated machine a fraction of the time.
func withLayers(t *testing.T, archives ...string) system {
	t.Helper()
	dir := t.TempDir()
	sys := system{platform: installed.platform, image: filepath.Join(dir, "layers.img"), memory: 3 << 10}
	store, err := imagestore.Open(imagestore.Config{Dir: filepath.Join(dir, "images")})
	if err != nil {
		t.Fatal(err)
	}
	for _, archive := range archives {
		err = errors.Join(err, unpack(t.Context(), store, archive))
	}
	if err := errors.Join(err, store.Close(), installed.prepare()); err != nil {
		t.Fatal(err)
	}
	const script = `cp --sparse=always "$1" "$2"
		mount -o loop,X-mount.mkdir "$2" "$3/root"
		mkdir -p "$3/root/var/lib/wherry/noded"
		cp -a "$3/images" "$3/root/var/lib/wherry/noded/"
		umount "$3/root"`
	if err := command(t.Context(), "unshare", "--mount", "sh", "-ec", script, "sh", installed.image, sys.image, dir); err != nil {
		t.Fatal(err)
	}
	return sys
}

func unpack(ctx context.Context, store *imagestore.Store, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	archive, err := imagearchive.Open(f)
	if err != nil {
		return err
	}
	defer archive.Close()
	layer := func(digest string, _ int64) (io.Reader, error) { return archive.Layer(digest) }
	for _, image := range archive.Images {
		if err := store.Stage(ctx, image.Manifest, image.Config, layer); err != nil {
			return fmt.Errorf("unpack %s: %w", image.Name, err)
		}
	}
	return nil
}

// runArea imports image archives into the cluster of the nodes, and runs an area of the suite from the LAN, with so many tests
// at a time.
func runArea(nodes []*machine, area string, parallel int, archives ...string) {
	m := nodes[0]
	kubeconfig := m.kubeconfig()
	run := func(argv ...string) {
		m.t.Helper()
		cmd := exec.CommandContext(m.t.Context(), "ip", append([]string{"netns", "exec", m.lan.namespace}, argv...)...)
		cmd.Dir = "../.."
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + m.lan.dir, "WHERRY_BIN=" + os.Getenv("WHERRY_BIN")} // without a proxy
		cmd.Stdout = m.t.Output()
		cmd.Stderr = cmd.Stdout
		if err := cmd.Run(); err != nil {
			m.t.Fatalf("%s: %v", strings.Join(argv, " "), err)
		}
	}
	for _, archive := range archives {
		run(filepath.Join(os.Getenv("WHERRY_BIN"), "wherry"), "--kubeconfig="+kubeconfig, "image", "import", archive)
	}
	dir := os.Getenv("WHERRY_SUITE")
	run(filepath.Join(dir, "runner"), "-all", "-areas="+area, "-kubeconfig="+kubeconfig, "-dir="+dir, "-images="+*furtherImages,
		"-sample="+*sample, "-focus="+*focus, fmt.Sprint("-nodes=", len(nodes)), fmt.Sprint("-parallel=", parallel))
}
