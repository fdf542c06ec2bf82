package memberconfig

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/base/configfile"
)

// flags adds a flag for each setting to a command, with the current values as
// defaults.
func (c *Config) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&c.Name, "name", c.Name, "name of this member, which cannot change after it has joined; default: the host name")
	f.Lookup("name").DefValue = "" // the help is the same on every machine
	f.StringVar(&c.AdvertiseAddress, "advertise-address", c.AdvertiseAddress, "IP address at which other machines reach this one, "+
		"of the cluster's primary family; default: that of the last start, the only global address, or that of the default route")
	f.StringVar(&c.AdvertiseInterface, "advertise-interface", c.AdvertiseInterface,
		"network interface whose current IPv4 address is advertised, on a machine with several; advertise-address takes precedence")
	f.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory for the cluster's state")
	f.StringSliceVar(&c.ServerNames, "server-names", c.ServerNames, "additional names in the server certificate, "+
		"such as a DNS name shared by all members; the first becomes the server in the kubeconfig")
	f.StringVar(&c.AdminKubeconfig, "admin-kubeconfig", c.AdminKubeconfig,
		"the administrator's kubeconfig, which this member writes and renews; default: admin.kubeconfig beside the --config file")
	f.StringVar(&c.PodCIDR, "pod-cidr", c.PodCIDR, "CIDR of the pods' addresses, IPv4 or IPv6, or one of each separated by a comma, "+
		"the primary family first; each node gets a /24 or /64; cannot change after init; default: "+defaultPods)
	f.StringVar(&c.ServiceCIDR, "service-cidr", c.ServiceCIDR, "CIDR of the services' addresses, or two separated by a comma, "+
		"with the families of pod-cidr in the same order; cannot change after init; default: "+defaultServices)
	f.StringVar(&c.ClusterDomain, "cluster-domain", c.ClusterDomain,
		"DNS domain of services and pods, which cannot change after init; default: "+defaultDomain)
	f.StringVar(&c.ListenAddress, "listen-address", c.ListenAddress, "IP address to listen on; default: all")
	f.Uint16Var(&c.HTTPSPort, "https-port", c.HTTPSPort, "port of the Kubernetes API; must be the same on every member")
	f.Uint16Var(&c.GRPCPort, "grpc-port", c.GRPCPort, "port for gRPC, used by API clients, nodes and other members")
	f.StringVar(&c.Lead, "lead", c.Lead, "normal, or last for a member on a slow device: "+
		"it votes, but leads only while no other member can")
	f.DurationVar((*time.Duration)(&c.RolloutHold), "rollout-hold", c.RolloutHold.Std(),
		"how long a Deployment's rolling update waits after its first step, so that it can be paused while both old and new pods run")
	f.DurationVar((*time.Duration)(&c.HeartbeatTimeout), "heartbeat-timeout", c.HeartbeatTimeout.Std(),
		"how long a follower waits for a heartbeat from the leader before it starts an election")
	f.DurationVar((*time.Duration)(&c.ElectionTimeout), "election-timeout", c.ElectionTimeout.Std(),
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
	f.StringVar(&c.File, "config", c.File, "YAML file with these settings")
}

// Bind adds the settings to a command and passes the resulting
// configuration to run.
func Bind(cmd *cobra.Command, run func(ctx context.Context, cfg Config, args []string) error) {
	cfg := Defaults()
	cfg.File = defaultConfig
	cfg.flags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// Subcommands such as init create the file.
		required := cmd.Flags().Changed("config") && !cmd.HasParent()
		if err := configfile.Load(cfg.File, required, &cfg, cmd.Flags()); err != nil {
			return err
		}
		if err := cfg.Validate(); err != nil {
			return err
		}
		return run(cmd.Context(), cfg, args)
	}
}
