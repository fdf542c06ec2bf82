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
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/base/configfile"
	"github.com/wherry-project/wherry/internal/pki"
)

// settings has the keys of a daemon's configuration file that matter here, with the daemons' defaults.
type settings struct {
	advertised
	Name            string   `json:"name"`
	DataDir         string   `json:"data-dir"`
	RunDir          string   `json:"run-dir"`
	Lead            string   `json:"lead"`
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

// record has the fields that matter here of the file in which a daemon describes its cluster.
type record struct {
	Joined, Members []string
	Standby         bool
	Settings        struct{ PodCIDR, ServiceCIDR string }
}

// installation is one of the two daemons on this machine.
type installation struct {
	host    *host
	program string
	// recordFile and identityDir are below the data directory. The daemon's join creates the record last.
	recordFile, identityDir string

	settings
	// configured means that the file has a key. The file is lost when the system is reinstalled, even if
	// the data survive.
	configured bool
	// keys is nil until the daemon has joined a cluster.
	keys    *pki.KeyPair
	cluster record
}

func (in *installation) file() string { return "/etc/wherry/" + in.program + ".yaml" }

// load reads the daemon's configuration and identity.
func (in *installation) load() error {
	if err := in.loadSettings(); err != nil {
		return fmt.Errorf("read %s: %w", in.file(), err)
	}
	if err := in.loadIdentity(); err != nil {
		return fmt.Errorf("%s has joined a cluster, but its data in %s cannot be read (%w); to join anew, %s",
			in.program, in.DataDir, err, in.leave())
	}
	return nil
}

func (in *installation) loadSettings() error {
	in.settings = settings{
		DataDir:         "/var/lib/wherry/" + in.program,
		HTTPSPort:       6443,
		GRPCPort:        defaultPort,
		AdminKubeconfig: "/etc/wherry/admin.kubeconfig",
	}
	text, err := os.ReadFile(in.host.path(in.file()))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := yaml.Unmarshal(text, &in.settings); err != nil {
		return err
	}
	var keys map[string]any
	if err := yaml.Unmarshal(text, &keys); err != nil {
		return err
	}
	in.configured = len(keys) > 0
	return nil
}

func (in *installation) loadIdentity() error {
	dir := in.host.path(in.DataDir)
	text, err := os.ReadFile(filepath.Join(dir, in.recordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &in.cluster); err != nil {
		return err
	}
	in.keys, err = pki.OpenKeyPair(filepath.Join(dir, in.identityDir))
	return err
}

// enroll writes keys into the daemon's file, and runs the subcommand that gives the daemon its identity. It
// returns the subcommand's output. If that fails, the file is restored. A daemon with an identity keeps its
// file, unless the file was lost.
func (in *installation) enroll(
	ctx context.Context, keys map[string]any, stdin string, args ...string,
) (output string, err error) {
	if in.joined() && in.configured {
		return "", nil
	}
	undo, err := configfile.Set(in.host.path(in.file()), keys)
	if err != nil {
		return "", err
	}
	var failed error
	if !in.joined() {
		output, failed = in.host.execute(ctx, stdin, filepath.Join(in.host.Programs, in.program), args...)
	}
	if err := in.load(); err != nil {
		return "", cmp.Or(failed, err)
	}
	if in.joined() {
		return output, failed // the file belongs to the identity, even if a later step has failed
	}
	if failed == nil {
		failed = fmt.Errorf("%s has stored no identity in %s", in.program, in.DataDir)
	}
	return "", errors.Join(failed, undo())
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
	unit := in.program + ".service"
	if _, err := in.host.execute(within, "", "systemctl", "enable", "--quiet", unit); err != nil {
		return fmt.Errorf("enable %s: %w", in.program, err)
	}
	if _, err := in.host.execute(within, "", "systemctl", "start", unit); err != nil {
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
	last, err := in.host.execute(ctx, "", "journalctl", "--quiet", "--boot", "--lines=1", "--output=cat",
		"_SYSTEMD_UNIT="+in.program+".service")
	why := cause.Error()
	if err == nil && last != "" {
		why = "its last message is: " + last
	}
	why = strings.Join(strings.Fields(why), " ")
	return fmt.Sprintf("%s; see `journalctl -u %s`, and then repeat this command", why, in.program)
}
