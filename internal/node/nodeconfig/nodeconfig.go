// Package nodeconfig holds the settings of noded: its flags and its file, their checks, the names in its directories, and the
// configurations of its parts that follow from them.
package nodeconfig

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/configfile"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

const (
	// configFile is the file with a node's settings.
	//
	//reference:file
	configFile = "/etc/wherry/noded.yaml"
	// defaultDataDir holds a node's key, its images and its pods' files, and in `persistent` the data of claims.
	//
	//reference:file
	defaultDataDir = "/var/lib/wherry/noded"
	// defaultRunDir holds the sockets of both daemons, and the pods' mounts and namespaces.
	//
	//reference:file
	defaultRunDir = "/run/wherry"
	// defaultLogDir holds the containers' logs.
	//
	//reference:file
	defaultLogDir = "/var/log/pods"
	// defaultKubeletDir holds the sockets and mounts of CSI drivers and device plug-ins.
	//
	//reference:file
	defaultKubeletDir = "/var/lib/kubelet"
	// HolderCgroup is the cgroup of the unit wherry-pods.service. Pods below it survive restarts
	// of noded, and systemd stops them before it stops the network.
	HolderCgroup = "/wherry.slice/wherry-pods.service"
	// ownCgroup is the default without systemd.
	ownCgroup = "/wherry-pods"
	// DefaultVolumeDir is the default of volume-dir, below data-dir.
	DefaultVolumeDir = "persistent"
)

// Config is the content of /etc/wherry/noded.yaml. Each key is also a flag.
type Config struct {
	Name               string   `json:"name"`
	AdvertiseAddress   string   `json:"advertise-address"`
	AdvertiseInterface string   `json:"advertise-interface"`
	NodeLabels         []string `json:"node-labels"`
	NodeTaints         []string `json:"node-taints"`
	DataDir            string   `json:"data-dir"`
	RunDir             string   `json:"run-dir"`
	LogDir             string   `json:"log-dir"`
	EndedLogsMaxAge    string   `json:"ended-logs-max-age"`
	EndedLogsSize      string   `json:"ended-logs-size"`
	VolumeDir          string   `json:"volume-dir"`
	VolumeTrashSize    string   `json:"volume-trash-size"`
	KubeletDir         string   `json:"kubelet-dir"`
	CgroupRoot         string   `json:"cgroup-root"`
	Podshim            string   `json:"podshim"`
	Podrun             string   `json:"podrun"`
	ResolvConf         string   `json:"resolv-conf"`
	DNSUpstream        []string `json:"dns-upstream"`
	MaxPods            int      `json:"max-pods"`
	MaxRestartDelay    string   `json:"max-restart-delay"`
	LeaveTimeout       string   `json:"leave-services-timeout"`
	ReplicaTimeout     string   `json:"replica-timeout"`
	LogLevel           string   `json:"log-level"`
	JournalLogs        bool     `json:"journal-logs"`
	JournalQueries     bool     `json:"journal-queries"`

	ReservedMemory string `json:"reserved-memory"`
	ReservedPIDs   int64  `json:"reserved-pids"`
	PodMaxPIDs     int64  `json:"pod-max-pids"`
	ConntrackMax   int64  `json:"conntrack-max"`
	PressureHold   string `json:"pressure-hold"`
	ImageMaxAge    string `json:"image-max-age"`

	ShutdownGracePeriod             string `json:"shutdown-grace-period"`
	ShutdownGracePeriodCriticalPods string `json:"shutdown-grace-period-critical-pods"`
	// Registries configures access to registries, by host[:port]. An entry replaces that of the cluster's
	// setting. It can be set only in the file.
	Registries map[string]registry `json:"registries" doc:"[mirrors, CAs and credentials](images.md#registries) of this node"`
	// Devices names device files as resources that containers can request. It can be set only in the file.
	Devices map[string]devices.Files `json:"devices" doc:"[device files](../guides/devices.md#device-files) as resources"`

	path string
	// ingressd is the path of that program, next to noded.
	ingressd string
	// given is the configuration before complete has filled in the machine's properties.
	given *Config
}

// Flags defines the flags with their defaults.
func (c *Config) Flags(f *pflag.FlagSet) {
	f.StringVar(&c.path, "config", configFile, "configuration file; each key is also a flag")
	f.StringVar(&c.Name, "name", "", "name of the node (default: the host name)")
	f.StringVar(&c.AdvertiseAddress, "advertise-address", "", "address at which other machines reach this one, "+
		"or an IPv4 and an IPv6 address with a comma between them "+
		"(default: that of the last start, the only global IPv4 address, or that of the default route)")
	f.StringVar(&c.AdvertiseInterface, "advertise-interface", "",
		"network interface whose current IPv4 address is advertised, on a machine with several; advertise-address takes precedence")
	f.StringSliceVar(&c.NodeLabels, "node-labels", nil, "labels (KEY=VALUE) with which the Node is created; an existing Node keeps its own")
	f.StringSliceVar(&c.NodeTaints, "node-taints", nil,
		"taints (KEY[=VALUE]:EFFECT) with which the Node is created; an existing Node keeps its own")
	f.StringVar(&c.DataDir, "data-dir", defaultDataDir, "noded's own directory for images, pods and its key; it gets the mode 0700")
	f.StringVar(&c.RunDir, "run-dir", defaultRunDir, "directory for sockets and mounts, which need not survive a reboot")
	f.StringVar(&c.LogDir, "log-dir", defaultLogDir, "directory for the pods' logs")
	f.StringVar(&c.EndedLogsMaxAge, "ended-logs-max-age", "168h",
		"how long the logs of deleted pods are kept, at least 1h; only the time in which noded runs counts")
	f.StringVar(&c.EndedLogsSize, "ended-logs-size", "256Mi", "space that the logs of deleted pods may take, at least 1Mi; 0 keeps no logs")
	f.BoolVar(&c.JournalLogs, "journal-logs", false, "also send the logs of containers that start from now on to systemd's journal")
	f.BoolVar(&c.JournalQueries, "journal-queries", false, "let users who may read the node's log files also query its journal")
	f.StringVar(&c.VolumeDir, "volume-dir", "",
		"directory for the data of PersistentVolumeClaims with the class local (default: persistent in data-dir)")
	f.StringVar(&c.VolumeTrashSize, "volume-trash-size", "50Gi",
		"used bytes of deleted volumes above which an Event warns; they stay for seven days, or until their space is needed; "+
			"0 removes them at once")
	f.StringVar(&c.KubeletDir, "kubelet-dir", defaultKubeletDir,
		"directory in which CSI drivers and device plug-ins register, and volumes are mounted; most drivers expect the default")
	f.StringVar(&c.CgroupRoot, "cgroup-root", "", "parent cgroup of the pods' cgroups, as a path below each hierarchy's mount (default: "+
		"that of the unit wherry-pods.service if it is running, otherwise "+ownCgroup+")")
	f.StringVar(&c.Podshim, "podshim", "", "path of the podshim program (default: next to noded)")
	f.StringVar(&c.Podrun, "podrun", "", "path of the podrun program (default: next to noded)")
	f.StringVar(&c.ResolvConf, "resolv-conf", "/etc/resolv.conf",
		"resolver configuration of the node, used for pods and for upstream DNS servers")
	f.StringSliceVar(&c.DNSUpstream, "dns-upstream", nil,
		"upstream DNS servers for names outside the cluster, as ADDRESS or ADDRESS:PORT (default: those in --resolv-conf)")
	f.IntVar(&c.MaxPods, "max-pods", 110, "maximum number of pods on this node, 1 to 1000")
	f.StringVar(&c.MaxRestartDelay, "max-restart-delay", "5m", "longest wait before a container that keeps failing is restarted, 1s to 5m")
	f.StringVar(&c.LeaveTimeout, "leave-services-timeout", "5s",
		"longest wait of a deleted pod until Services and the ingress send it nothing new, 1s to 30s")
	f.StringVar(&c.ReplicaTimeout, "replica-timeout", "2s",
		"how long the other copy of a replicated claim may take to answer, 1s to 30s; writes wait up to twice as long for a dead node")
	f.StringVar(&c.ReservedMemory, "reserved-memory", "", "memory that the pods must leave to the system, noded and controld, "+
		"such as 512Mi (default: 256Mi plus 2 % of the machine's memory, at most a third of it)")
	f.Int64Var(&c.ReservedPIDs, "reserved-pids", 0,
		"process IDs that the pods must leave to the system (default: a fifth of the kernel's pid_max or threads-max, whichever is lower)")
	f.Int64Var(&c.PodMaxPIDs, "pod-max-pids", 0, "processes and threads that one pod may have; a pod that asks for more is evicted "+
		"(default: one per 2Mi of memory, at most a quarter of the pods' process IDs, and at least 512)")
	f.Int64Var(&c.ConntrackMax, "conntrack-max", 0,
		"connections that the kernel tracks (default: one per 16Ki of memory, at most 4194304, unless the kernel's limit is higher already)")
	f.StringVar(&c.PressureHold, "pressure-hold", "5m",
		"how long MemoryPressure, DiskPressure and PIDPressure keep new pods away after the shortage has ended")
	f.StringVar(&c.ImageMaxAge, "image-max-age", "2160h",
		"how long a pulled image may be unused before it is removed; 0s keeps it until its space is needed. Imported images always stay")
	f.StringVar(&c.ShutdownGracePeriod, "shutdown-grace-period", "60s",
		"how long pods may take to terminate when systemd shuts the machine down; 0s leaves them to systemd")
	f.StringVar(&c.ShutdownGracePeriodCriticalPods, "shutdown-grace-period-critical-pods",
		"", "part of the shutdown grace period that is reserved for pods with a system-*-critical priority class, "+
			"which terminate last (default: 10s, or half of a period below 20s)")
	f.StringVar(&c.LogLevel, "log-level", "info", "debug, info, warn or error")
}

// Load reads the configuration file and completes it with the machine's properties. A file that was
// named explicitly must exist, unless join is about to create it.
func (c *Config) Load(f *pflag.FlagSet, join bool) error {
	if err := configfile.Load(c.path, f.Changed("config") && !join, c, f); err != nil {
		return err
	}
	given := *c
	c.given = &given
	if err := c.complete(); err != nil {
		return err
	}
	return c.validate()
}

// WriteIfMissing writes a configuration file with the node's name and the flags of the command line,
// so that the daemon can be started without flags.
func (c *Config) WriteIfMissing() error {
	var defaults Config
	defaults.Flags(pflag.NewFlagSet("", pflag.ContinueOnError))
	c.given.Name = c.Name
	return configfile.Create(c.path, c.given, defaults)
}

// complete sets the defaults that depend on the machine.
func (c *Config) complete() error {
	if c.Name == "" {
		name, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("get the host name (or set name): %w", err)
		}
		c.Name = strings.ToLower(name)
	}
	if c.VolumeDir == "" {
		c.VolumeDir = filepath.Join(c.DataDir, DefaultVolumeDir)
	}
	if c.CgroupRoot == "" {
		groups, err := shim.FindCgroups()
		if err != nil {
			return fmt.Errorf("find the cgroups: %w", err)
		}
		c.CgroupRoot = ownCgroup
		if groups.Exists(HolderCgroup) {
			c.CgroupRoot = HolderCgroup
		}
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find noded's own directory (or set podshim and podrun): %w", err)
	}
	for name, at := range map[string]*string{"podshim": &c.Podshim, "podrun": &c.Podrun, "ingressd": &c.ingressd} {
		if *at == "" {
			*at = beneath.Join(filepath.Dir(exe), name)
		}
	}
	return nil
}

// Addresses returns the advertised addresses, at most one per IP family.
func (c *Config) Addresses() (out []netip.Addr, err error) {
	if c.AdvertiseAddress == "" {
		a, err := c.OwnAddress()
		return []netip.Addr{a}, err
	}
	for text := range strings.SplitSeq(c.AdvertiseAddress, ",") {
		a, err := netip.ParseAddr(strings.TrimSpace(text))
		sameFamily := func(o netip.Addr) bool { return o.Is4() == a.Is4() }
		if err != nil || !canAdvertise(a) || slices.ContainsFunc(out, sameFamily) {
			return nil, fmt.Errorf("advertise-address %q: must be an address at which other machines reach this one, "+
				"or an IPv4 and an IPv6 address with a comma between them", c.AdvertiseAddress)
		}
		out = append(out, a)
	}
	return out, nil
}

// canAdvertise reports whether other machines can reach an address as it is written. A link-local address of IPv6 needs a zone,
// which means nothing on another machine.
func canAdvertise(a netip.Addr) bool {
	if a.Is4() {
		return a.IsGlobalUnicast() || a.IsLinkLocalUnicast()
	}
	return a.IsGlobalUnicast() && !a.Is4In6() && a.Zone() == ""
}

// OwnAddress returns the address that the machine has now, for a node without advertise-address.
func (c *Config) OwnAddress() (netip.Addr, error) {
	return daemon.OwnAddress(c.AdvertiseInterface, c.DataDir)
}

var dnsName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)

// validate returns an error that names the invalid key and the expected value.
func (c *Config) validate() error {
	if len(c.Name) > 63 || !dnsName.MatchString(c.Name) {
		return fmt.Errorf("name %q: must be a lowercase RFC 1123 subdomain of at most 63 characters", c.Name)
	}
	if c.AdvertiseAddress != "" {
		if _, err := c.Addresses(); err != nil {
			return err
		}
	}
	for _, p := range []struct{ key, path string }{
		{"data-dir", c.DataDir}, {"run-dir", c.RunDir}, {"log-dir", c.LogDir}, {"kubelet-dir", c.KubeletDir},
		{"volume-dir", c.VolumeDir}, {"podshim", c.Podshim},
		{"podrun", c.Podrun}, {"resolv-conf", c.ResolvConf}, {"cgroup-root", c.CgroupRoot},
	} {
		if !filepath.IsAbs(p.path) {
			return fmt.Errorf("%s %q: must be an absolute path", p.key, p.path)
		}
	}
	if _, err := registration.Parse(c.NodeLabels, c.NodeTaints); err != nil {
		return fmt.Errorf("node-labels, node-taints: %w", err)
	}
	if err := c.checkVolumeDir(); err != nil {
		return err
	}
	if c.MaxPods < 1 || c.MaxPods > 1000 {
		return fmt.Errorf("max-pods %d: must be 1 to 1000", c.MaxPods)
	}
	if _, err := c.leaveTimeout(); err != nil {
		return err
	}
	if _, err := c.replicaTimeout(); err != nil {
		return err
	}
	if _, err := c.maxRestartDelay(); err != nil {
		return err
	}
	if _, err := c.endedLogs(); err != nil {
		return err
	}
	if _, err := c.eviction(); err != nil {
		return err
	}
	if inRange := c.ConntrackMax >= 1024 && c.ConntrackMax <= 1<<28; c.ConntrackMax != 0 && !inRange {
		return fmt.Errorf("conntrack-max %d: must be 1024 to %d, or 0 for the default", c.ConntrackMax, 1<<28)
	}
	if _, err := c.upstreams(); err != nil {
		return err
	}
	for name, files := range c.Devices {
		if err := files.Validate(name); err != nil {
			return fmt.Errorf("devices.%s: %w", name, err)
		}
	}
	if _, err := c.trashSize(); err != nil {
		return err
	}
	if _, err := c.Shutdown(); err != nil {
		return err
	}
	if _, err := telemetry.ParseLevel(c.LogLevel); err != nil {
		return fmt.Errorf("log-level: %w", err)
	}
	return nil
}
