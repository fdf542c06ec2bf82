// Package memberconfig holds the settings of a member, from controld.yaml and the flags, and what follows from them: its
// addresses, its files, and the ranges of a new cluster.
package memberconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/base/configfile"
	"github.com/wherry-project/wherry/internal/base/telemetry"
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
	// defaultGRPCPort is the TCP port of gRPC on members, for nodes, other members, `wherry cluster` and `wherry volume`.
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

// Config holds the settings from the file and the flags. It is immutable after
// parsing.
type Config struct {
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
	RolloutHold      Duration `json:"rollout-hold"`
	HeartbeatTimeout Duration `json:"heartbeat-timeout"`
	ElectionTimeout  Duration `json:"election-timeout"`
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

	// File is the path of the configuration file.
	File string `json:"-"`
	// FS is the file system for the state: nil for the real disk. Tests set it to
	// inject faults.
	FS raftlog.FS `json:"-"`
}

// Duration is encoded as a string with a unit, such as 40s or 400ms.
type Duration time.Duration

// Std returns d as a time.Duration.
func (d Duration) Std() time.Duration { return time.Duration(d) }

// MarshalJSON implements json.Marshaler.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.Std().String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *Duration) UnmarshalJSON(b []byte) error {
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return errors.New("a duration needs a unit, such as 40s or 400ms")
	}
	v, err := time.ParseDuration(text)
	*d = Duration(v)
	return err
}

// Defaults returns the configuration without a file and without flags.
func Defaults() Config {
	host, _ := os.Hostname() // if it fails, Validate asks for a name
	return Config{
		Name: strings.ToLower(host), DataDir: defaultDataDir,
		HTTPSPort: defaultHTTPSPort, GRPCPort: defaultGRPCPort,
		Lead: leadNormally, RolloutHold: Duration(3 * time.Second),
		HeartbeatTimeout: Duration(450 * time.Millisecond), ElectionTimeout: Duration(450 * time.Millisecond),
		CacheMiB: 16, Log: raftstore.LogWherry, AuditLogMaxMiB: 100, AuditLogMaxFiles: 10, AuditLogMaxDays: 30,
		LogLevel: "info", DebugSocket: "/run/wherry/controld-debug.sock",
	}
}

// The values of the setting lead.
const (
	leadNormally = "normal"
	leadLast     = "last"
)

// LeadsLast reports whether this member leads only while no other member can.
func (c Config) LeadsLast() bool { return c.Lead == leadLast }

// Validate returns an error for the first invalid setting.
func (c Config) Validate() error {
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
	if _, err := c.ClusterSettings(); err != nil {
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
		return fmt.Errorf("rollout-hold: %s: must not be negative", c.RolloutHold.Std())
	case c.HeartbeatTimeout.Std() < 50*time.Millisecond:
		return fmt.Errorf("heartbeat-timeout: %s: must be 50ms or more", c.HeartbeatTimeout.Std())
	case c.ElectionTimeout < c.HeartbeatTimeout:
		return fmt.Errorf("election-timeout: %s: must not be less than heartbeat-timeout, %s",
			c.ElectionTimeout.Std(), c.HeartbeatTimeout.Std())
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

// WriteIfMissing writes the configuration file for the daemon, unless it exists.
func (c Config) WriteIfMissing() error {
	usual := Defaults()
	usual.Name = "" // the name is always written, since the host's name may change
	return configfile.Create(c.File, c, usual)
}
