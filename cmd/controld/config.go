package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/base/configfile"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

const (
	// defaultConfig is the file with a member's settings.
	//
	//reference:file
	defaultConfig = "/etc/wherry/controld.yaml"
	// defaultDataDir holds a member's keys and its copy of the cluster's state.
	//
	//reference:file
	defaultDataDir = "/var/lib/wherry/controld"
	// defaultHTTPSPort is the TCP port of the Kubernetes API on members, for clients and pods.
	//
	//reference:port
	defaultHTTPSPort = 6443
	// defaultGRPCPort is the TCP port of gRPC on members, for nodes, other members and `wherry cluster`.
	//
	//reference:port
	defaultGRPCPort = 7443
	// firstNodePort is the first TCP and UDP port of the range for Services of type NodePort, on nodes.
	//
	//reference:port
	firstNodePort = 30000
	// lastNodePort is the last port of that range.
	//
	//reference:port
	lastNodePort = 32767
)

// config holds the settings from the file and the flags. It is immutable after
// parsing.
type config struct {
	Name               string   `json:"name"`
	AdvertiseAddress   string   `json:"advertise-address"`
	AdvertiseInterface string   `json:"advertise-interface"`
	DataDir            string   `json:"data-dir"`
	ServerNames        []string `json:"server-names"`
	AdminKubeconfig    string   `json:"admin-kubeconfig"`

	PodCIDR       string `json:"pod-cidr"`
	ServiceCIDR   string `json:"service-cidr"`
	ClusterDomain string `json:"cluster-domain"`

	ListenAddress string `json:"listen-address"`
	HTTPSPort     uint16 `json:"https-port"`
	GRPCPort      uint16 `json:"grpc-port"`

	Lead             string   `json:"lead"`
	RolloutHold      duration `json:"rollout-hold"`
	HeartbeatTimeout duration `json:"heartbeat-timeout"`
	ElectionTimeout  duration `json:"election-timeout"`
	CacheMiB         int      `json:"cache-mib"`
	Log              string   `json:"log"`

	AuditLog         string `json:"audit-log"`
	AuditPolicy      string `json:"audit-policy"`
	AuditLogMaxMiB   int    `json:"audit-log-max-mib"`
	AuditLogMaxFiles int    `json:"audit-log-max-files"`
	AuditLogMaxDays  int    `json:"audit-log-max-days"`

	TokenAuthFile        string `json:"token-auth-file"`
	AuthenticationConfig string `json:"authentication-config"`

	LogLevel    string `json:"log-level"`
	DebugSocket string `json:"debug-socket"`

	// file is the path of the configuration file.
	file string
	// fs is the file system for the state: nil for the real disk. Tests set it to
	// inject faults.
	fs raftlog.FS
}

// duration is encoded as a string with a unit, such as 40s or 400ms.
type duration time.Duration

func (d duration) std() time.Duration { return time.Duration(d) }

// MarshalJSON implements json.Marshaler.
func (d duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.std().String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *duration) UnmarshalJSON(b []byte) error {
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return errors.New("a duration needs a unit, such as 40s or 400ms")
	}
	v, err := time.ParseDuration(text)
	*d = duration(v)
	return err
}

func defaults() config {
	host, _ := os.Hostname() // if it fails, Validate asks for a name
	return config{
		Name: strings.ToLower(host), DataDir: defaultDataDir,
		HTTPSPort: defaultHTTPSPort, GRPCPort: defaultGRPCPort,
		Lead: leadNormally, RolloutHold: duration(3 * time.Second),
		HeartbeatTimeout: duration(450 * time.Millisecond), ElectionTimeout: duration(450 * time.Millisecond),
		CacheMiB: 16, Log: raftstore.LogWherry, AuditLogMaxMiB: 100, AuditLogMaxFiles: 10, AuditLogMaxDays: 30,
		LogLevel: "info", DebugSocket: "/run/wherry/controld-debug.sock",
	}
}

// The values of the setting lead.
const (
	leadNormally = "normal"
	leadLast     = "last"
)

// The defaults for a new cluster.
const (
	defaultPods     = "10.244.0.0/16"
	defaultServices = "10.96.0.0/16"
	defaultDomain   = "cluster.local"
)

// flags adds a flag for each setting to a command, with the current values as
// defaults.
func (c *config) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&c.Name, "name", c.Name, "name of this member, which cannot change after it has joined; default: the host name")
	f.Lookup("name").DefValue = "" // the help is the same on every machine
	f.StringVar(&c.AdvertiseAddress, "advertise-address", c.AdvertiseAddress, "IP address at which other machines reach this one, "+
		"of the cluster's primary family; default: the only global address, or that of the default route")
	f.StringVar(&c.AdvertiseInterface, "advertise-interface", c.AdvertiseInterface,
		"network interface whose current IPv4 address is advertised, on a machine with several; advertise-address takes precedence")
	f.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory for the cluster's state")
	f.StringSliceVar(&c.ServerNames, "server-names", c.ServerNames, "additional names in the server certificate, "+
		"such as a DNS name shared by all controlds; the first becomes the server in the kubeconfig")
	f.StringVar(&c.AdminKubeconfig, "admin-kubeconfig", c.AdminKubeconfig,
		"the administrator's kubeconfig, which this member writes and renews; default: admin.kubeconfig beside the --config file")
	f.StringVar(&c.PodCIDR, "pod-cidr", c.PodCIDR, "CIDR of the pods' addresses, IPv4 or IPv6, or one of each separated by a comma, "+
		"the primary family first; each node gets a /24 or /64; cannot change after init; default: "+defaultPods)
	f.StringVar(&c.ServiceCIDR, "service-cidr", c.ServiceCIDR, "CIDR of the services' addresses, or two separated by a comma, "+
		"with the families of pod-cidr in the same order; cannot change after init; default: "+defaultServices)
	f.StringVar(&c.ClusterDomain, "cluster-domain", c.ClusterDomain,
		"DNS domain of services and pods, which cannot change after init; default: "+defaultDomain)
	f.StringVar(&c.ListenAddress, "listen-address", c.ListenAddress, "IP address to listen on; default: all")
	f.Uint16Var(&c.HTTPSPort, "https-port", c.HTTPSPort, "port of the Kubernetes API; must be the same on every controld")
	f.Uint16Var(&c.GRPCPort, "grpc-port", c.GRPCPort, "port for gRPC, used by API clients, nodes and other members")
	f.StringVar(&c.Lead, "lead", c.Lead, "normal, or last for a member on a slow device: "+
		"it votes, but leads only while no other member can")
	f.DurationVar((*time.Duration)(&c.RolloutHold), "rollout-hold", c.RolloutHold.std(),
		"how long a Deployment's rolling update waits after its first step, so that it can be paused while both old and new pods run")
	f.DurationVar((*time.Duration)(&c.HeartbeatTimeout), "heartbeat-timeout", c.HeartbeatTimeout.std(),
		"how long a follower waits for a heartbeat from the leader before it starts an election")
	f.DurationVar((*time.Duration)(&c.ElectionTimeout), "election-timeout", c.ElectionTimeout.std(),
		"how long a candidate waits for votes before it starts another election")
	f.IntVar(&c.CacheMiB, "cache-mib", c.CacheMiB, "size of the cache of decoded objects, in MiB")
	f.StringVar(&c.Log, "log", c.Log, "storage format of the Raft log: wherry (segment files) or bolt (a bbolt file); "+
		"cannot change while the member has data")
	f.StringVar(&c.AuditLog, "audit-log", c.AuditLog,
		"file for the audit log of API requests, as JSON lines of audit.k8s.io/v1 Events; empty disables it")
	f.StringVar(&c.AuditPolicy, "audit-policy", c.AuditPolicy,
		"file with the audit.k8s.io/v1 Policy that selects what is recorded; default: the metadata of all requests")
	f.IntVar(&c.AuditLogMaxMiB, "audit-log-max-mib", c.AuditLogMaxMiB, "size at which the audit log is rotated, in MiB")
	f.IntVar(&c.AuditLogMaxFiles, "audit-log-max-files", c.AuditLogMaxFiles, "number of rotated audit logs to keep; 0 keeps all")
	f.IntVar(&c.AuditLogMaxDays, "audit-log-max-days", c.AuditLogMaxDays, "number of days to keep rotated audit logs; 0 keeps them forever")
	f.StringVar(&c.TokenAuthFile, "token-auth-file", c.TokenAuthFile,
		"file with static user tokens, as lines of token,user,uid,\"group1,group2\"; read only at startup; empty for none")
	f.StringVar(&c.AuthenticationConfig, "authentication-config", c.AuthenticationConfig,
		"file with an AuthenticationConfiguration that names OpenID Connect providers; changes apply within 10 s; empty for none")
	f.StringVar(&c.LogLevel, "log-level", c.LogLevel, "debug, info, warn or error")
	f.StringVar(&c.DebugSocket, "debug-socket", c.DebugSocket, "Unix socket for profiles; empty for none")
	f.StringVar(&c.file, "config", c.file, "YAML file with these settings")
}

// withConfig adds the settings to a command and passes the resulting
// configuration to run.
func withConfig(cmd *cobra.Command, run func(ctx context.Context, cfg config, args []string) error) {
	cfg := defaults()
	cfg.file = defaultConfig
	cfg.flags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// Subcommands such as init create the file.
		required := cmd.Flags().Changed("config") && !cmd.HasParent()
		if err := configfile.Load(cfg.file, required, &cfg, cmd.Flags()); err != nil {
			return err
		}
		if err := cfg.Validate(); err != nil {
			return err
		}
		return run(cmd.Context(), cfg, args)
	}
}

// Validate returns an error for the first invalid setting.
func (c config) Validate() error {
	if bad := validation.IsDNS1123Subdomain(c.Name); len(bad) > 0 {
		return fmt.Errorf("name: %q: %s; set it to a name of lower case letters, digits, dots and dashes", c.Name, bad[0])
	}
	if c.AdvertiseAddress != "" {
		if a, err := netip.ParseAddr(c.AdvertiseAddress); err != nil || a.IsUnspecified() {
			return fmt.Errorf("advertise-address: %q: must be an IP address at which other machines reach this one", c.AdvertiseAddress)
		}
	}
	if c.ListenAddress != "" {
		if _, err := netip.ParseAddr(c.ListenAddress); err != nil {
			return fmt.Errorf("listen-address: %q: must be an IP address of this machine, or empty for all", c.ListenAddress)
		}
	}
	for _, n := range c.ServerNames {
		if _, err := netip.ParseAddr(n); err != nil && len(validation.IsDNS1123Subdomain(strings.ToLower(n))) > 0 {
			return fmt.Errorf("server-names: %q: each must be a DNS name or an IP address", n)
		}
	}
	if _, err := c.settings(); err != nil {
		return err
	}
	switch _, err := telemetry.ParseLevel(c.LogLevel); {
	case err != nil:
		return fmt.Errorf("log-level: %w", err)
	case c.DataDir == "":
		return errors.New("data-dir: must name a directory")
	case c.HTTPSPort == 0 || c.GRPCPort == 0:
		return errors.New("https-port, grpc-port: must be 1 to 65535")
	case c.HTTPSPort == c.GRPCPort:
		return fmt.Errorf("https-port, grpc-port: both are %d; they must differ", c.GRPCPort)
	case c.Lead != leadNormally && c.Lead != leadLast:
		return fmt.Errorf("lead: %q: must be %s or %s", c.Lead, leadNormally, leadLast)
	case c.RolloutHold < 0:
		return fmt.Errorf("rollout-hold: %s: must not be negative", c.RolloutHold.std())
	case c.HeartbeatTimeout.std() < 50*time.Millisecond:
		return fmt.Errorf("heartbeat-timeout: %s: must be 50ms or more", c.HeartbeatTimeout.std())
	case c.ElectionTimeout < c.HeartbeatTimeout:
		return fmt.Errorf("election-timeout: %s: must not be less than heartbeat-timeout, %s",
			c.ElectionTimeout.std(), c.HeartbeatTimeout.std())
	case c.Log != raftstore.LogWherry && c.Log != raftstore.LogBolt:
		return fmt.Errorf("log: %q: must be %s or %s", c.Log, raftstore.LogWherry, raftstore.LogBolt)
	case c.AuditLogMaxMiB < 1:
		return fmt.Errorf("audit-log-max-mib: %d: must be 1 or more", c.AuditLogMaxMiB)
	case c.AuditLogMaxFiles < 0 || c.AuditLogMaxDays < 0:
		return errors.New("audit-log-max-files, audit-log-max-days: must not be negative")
	case c.AuditPolicy != "" && c.AuditLog == "":
		return errors.New("audit-policy: has no effect without audit-log; set audit-log to the file to write")
	case c.CacheMiB < 0:
		return fmt.Errorf("cache-mib: %d: must not be negative", c.CacheMiB)
	}
	return nil
}

// settings returns the settings of a cluster that is created with this
// configuration.
func (c config) settings() (cluster.Settings, error) {
	s := cluster.Settings{Domain: cmp.Or(c.ClusterDomain, defaultDomain)}
	if bad := validation.IsDNS1123Subdomain(s.Domain); len(bad) > 0 {
		return s, fmt.Errorf("cluster-domain: %q: %s", s.Domain, bad[0])
	}
	for _, r := range []struct {
		key, text string
		into      *alloc.Ranges
	}{{"pod-cidr", cmp.Or(c.PodCIDR, defaultPods), &s.PodCIDR}, {"service-cidr", cmp.Or(c.ServiceCIDR, defaultServices), &s.ServiceCIDR}} {
		p, err := alloc.ParseRanges(r.text)
		if err != nil {
			return s, fmt.Errorf("%s: %q: %w", r.key, r.text, err)
		}
		*r.into = p
	}
	if err := ranges(s).Validate(); err != nil {
		return s, fmt.Errorf("pod-cidr, service-cidr: %w", err)
	}
	return s, nil
}

// ranges returns the ranges from which addresses and ports are allocated.
func ranges(s cluster.Settings) alloc.Config {
	return alloc.Config{Services: s.ServiceCIDR, Pods: s.PodCIDR, FirstPort: firstNodePort, LastPort: lastNodePort, DNS: s.DNS()}
}

// fixed returns an error if a setting differs from the value that was fixed when
// the cluster was created.
func (c config) fixed(s cluster.Settings) error {
	for _, k := range []struct{ key, have, want string }{
		{"pod-cidr", canonical(c.PodCIDR), s.PodCIDR.String()}, {"service-cidr", canonical(c.ServiceCIDR), s.ServiceCIDR.String()},
		{"cluster-domain", c.ClusterDomain, s.Domain},
	} {
		if k.have != "" && k.have != k.want {
			return fmt.Errorf("%s: %s, but this cluster was created with %s, which cannot change; remove the key from %s",
				k.key, k.have, k.want, c.file)
		}
	}
	return nil
}

// canonical returns validated ranges in the notation of the cluster's settings.
func canonical(text string) string {
	r, _ := alloc.ParseRanges(text) // an empty text stays empty
	return r.String()
}

// writeIfMissing writes the configuration file for the daemon, unless it exists.
func (c config) writeIfMissing() error {
	usual := defaults()
	usual.Name = "" // the name is always written, since the host's name may change
	return configfile.Create(c.file, c, usual)
}
