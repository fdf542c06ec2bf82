package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/pki"
)

// settings has the keys of a daemon's configuration file that matter here, with the daemons' defaults.
type settings struct {
	advertised
	Name            string   `json:"name"`
	DataDir         string   `json:"data-dir"`
	VolumeDir       string   `json:"volume-dir"`
	PodCIDR         string   `json:"pod-cidr"`
	ServiceCIDR     string   `json:"service-cidr"`
	ListenAddress   string   `json:"listen-address"`
	HTTPSPort       uint16   `json:"https-port"`
	GRPCPort        uint16   `json:"grpc-port"`
	AdminKubeconfig string   `json:"admin-kubeconfig"`
	Labels          []string `json:"node-labels"`
	Taints          []string `json:"node-taints"`
}

// installation is one of the two daemons on this machine.
type installation struct {
	program string
	// record and identity are below the data directory. The daemon's join creates the record last.
	record, identity string

	settings
	// configured means that the file has a key. It is lost when the system is installed anew, even if the data survive.
	configured bool
	// keys is nil until the daemon has joined a cluster.
	keys *pki.KeyPair
	// cluster has the fields of the record that matter here.
	cluster struct {
		Joined, Members []string
		Settings        struct{ PodCIDR, ServiceCIDR string }
	}
}

func (in *installation) file() string { return "/etc/wherry/" + in.program + ".yaml" }

// load reads the daemon's configuration and identity.
func (in *installation) load() error {
	in.settings = settings{
		DataDir: "/var/lib/wherry/" + in.program, HTTPSPort: 6443, GRPCPort: defaultPort, AdminKubeconfig: "/etc/wherry/admin.kubeconfig",
	}
	text, err := os.ReadFile(in.file())
	if err == nil {
		var keys map[string]any
		err = cmp.Or(yaml.Unmarshal(text, &in.settings), yaml.Unmarshal(text, &keys))
		in.configured = len(keys) > 0
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", in.file(), err)
	}
	text, err = os.ReadFile(filepath.Join(in.DataDir, in.record))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err == nil {
		err = json.Unmarshal(text, &in.cluster)
	}
	if err == nil {
		in.keys, err = pki.OpenKeyPair(filepath.Join(in.DataDir, in.identity))
	}
	if err != nil {
		return fmt.Errorf("%s has joined a cluster, but its data in %s cannot be read (%w); to join anew, %s",
			in.program, in.DataDir, err, in.leave())
	}
	return nil
}

func (in *installation) joined() bool { return in.keys != nil }

func (in *installation) volumeDir() string {
	return cmp.Or(in.VolumeDir, filepath.Join(in.DataDir, "persistent"))
}

// leave says how to make the daemon forget its cluster.
func (in *installation) leave() string {
	return fmt.Sprintf("run `systemctl stop %s; %[1]s leave`, which keeps the data", in.program)
}

// local returns the address at which this machine reaches its own controld.
func (in *installation) local() string {
	host := "127.0.0.1"
	if a, err := netip.ParseAddr(in.ListenAddress); err == nil && !a.IsUnspecified() {
		host = a.String()
	}
	return net.JoinHostPort(host, strconv.Itoa(int(in.GRPCPort)))
}

// startTimeout limits the start of a daemon. A new member copies the cluster's state meanwhile.
const startTimeout = 3 * time.Minute

// start enables and starts the daemon's unit, and waits until the daemon is ready.
func (in *installation) start(ctx context.Context) error {
	within, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := execute(within, "", "systemctl", "enable", "--quiet", in.program+".service"); err != nil {
		return fmt.Errorf("enable %s: %w", in.program, err)
	}
	if err := execute(within, "", "systemctl", "start", in.program+".service"); err != nil {
		if within.Err() != nil && ctx.Err() == nil {
			err = fmt.Errorf("it is not ready after %v", startTimeout)
		}
		return fmt.Errorf("%s does not start: %s", in.program, in.diagnosis(ctx, err))
	}
	return nil
}

// diagnosis returns the daemon's last log line, or else the cause, and how to continue.
func (in *installation) diagnosis(ctx context.Context, cause error) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	last, err := exec.CommandContext(ctx, "journalctl", "--quiet", "--boot", "--lines=1", "--output=cat",
		"_SYSTEMD_UNIT="+in.program+".service").Output()
	why := cause.Error()
	if err == nil && len(last) > 0 {
		why = "its last message is: " + string(last)
	}
	return fmt.Sprintf("%s; see `journalctl -u %s`, and then repeat this command", strings.Join(strings.Fields(why), " "), in.program)
}

// execute runs a program, which ends with this process. The error is what the program has printed.
func execute(ctx context.Context, stdin, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	var complaint strings.Builder
	cmd.Stdin, cmd.Stderr, cmd.WaitDelay = strings.NewReader(stdin), &complaint, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err := cmd.Run()
	if text := strings.TrimSpace(complaint.String()); err != nil && text != "" {
		return errors.New(text)
	} else if err != nil {
		return fmt.Errorf("%s: %w", filepath.Base(program), err)
	}
	return nil
}

// lockFile exists while a command changes the machine.
const lockFile = "/run/wherry-setup.lock"

// lock keeps a second command from changing the machine at the same time.
func lock() (unlock func(), err error) {
	f, err := os.OpenFile(lockFile, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("another `wherry cluster create` or `join` is running on this machine: wait for it (%w)", err)
	}
	return func() {
		_ = os.Remove(lockFile) // a leftover does no harm
		f.Close()
	}, nil
}
