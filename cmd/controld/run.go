package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	kubeversion "github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backup"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/gateway"
	"github.com/wherry-project/wherry/internal/gateway/openapi"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// controld holds the parts of the daemon.
type controld struct {
	cfg     config
	log     *slog.Logger
	notify  *daemon.Notifier
	metrics *prometheus.Registry
	member  member.Member
	keys    *pki.KeyPair
	dial    dialer // to the other members
	keyring *cluster.Keyring
	backups *backup.Metrics
	own     netip.Addr // address at which others reach this machine
	address string     // gRPC address at own
	// wanted holds the names and addresses that the certificate must cover.
	wanted request

	pins       cluster.Pins
	rebuilding atomic.Pointer[string] // why this member is being rebuilt, or nil
	level      atomic.Uint32          // level in member.json

	disk diskReports
	raft *raftstore.Store
	// definitions keeps the served kinds up to date.
	definitions *customresource.Definitions
	openapi     *openapi.Documents
	api         *apiserver.Server
	users       *authn.Authenticator
	tokens      *authn.Accounts
	audit       *audit.Log // nil if disabled
	nodes       *dispatch.Server
	webhooks    *webhook.Client
	aggregated  *aggregation.APIs
	cluster     *cluster.Server
	gateway     *gateway.Gateway
	flight      *gateway.Flight // limits shared by HTTPS and gRPC
	grpc        *grpc.Server
	health      *grpcapi.Health
	http, rpc   net.Listener
}

// niceness is the scheduling priority of the daemon.
const niceness = -10

// run runs the daemon.
func run(ctx context.Context, cfg config) error {
	notify, err := daemon.NewNotifier()
	if err != nil {
		return err
	}
	verbosity, err := telemetry.ParseLevel(cfg.LogLevel)
	if err != nil {
		return err
	}
	log := telemetry.NewLogger(os.Stderr, verbosity)
	// A Raft heartbeat that waits for a busy CPU may cause an election. Without
	// the privilege, the priority stays as it is.
	if err := daemon.Nice(niceness); err != nil {
		log.Info("raise process priority failed", "err", err)
	}
	if _, ok := daemon.Await(ctx, notify, log, "an address", cfg.online); !ok {
		return nil
	}
	d, err := open(ctx, cfg, log)
	if err != nil {
		return err
	}
	d.notify = notify
	up := func() {
		log.Info("controld started", "version", version, "member", d.member.ID, "https", d.http.Addr().String(),
			"grpc", d.rpc.Addr().String())
		if err := notify.Ready(); err != nil {
			log.Warn("sd_notify failed", "err", err)
		}
	}
	defer context.AfterFunc(ctx, func() {
		d.health.Shutdown()
		_ = notify.Stopping() // failure is harmless
	})()
	return daemon.Run(ctx, log, up, d.parts()...)
}

// open creates all parts. Only Raft is active before daemon.Run starts them.
func open(ctx context.Context, cfg config, log *slog.Logger) (_ *controld, err error) {
	d := &controld{cfg: cfg, log: log, notify: &daemon.Notifier{}, disk: newDiskReports(),
		metrics: telemetry.NewRegistry("controld", version)}
	if d.backups, err = backup.NewMetrics(d.metrics); err != nil {
		return nil, err
	}
	if d.member, d.keys, err = member.Open(cfg.DataDir); err != nil {
		return nil, err
	}
	d.level.Store(uint32(d.member.Level))
	if err := cfg.fixed(d.member.Settings); err != nil {
		return nil, err
	}
	if err := clearDrills(cfg.DataDir); err != nil {
		return nil, err
	}
	static, err := cfg.staticTokens()
	if err != nil {
		return nil, err
	}
	if d.own, err = cfg.advertise(); err != nil {
		return nil, err
	}
	d.address = cfg.grpcAddress(d.own)
	d.wanted.names, d.wanted.addrs = cfg.wanted(d.own)
	if err := d.listen(ctx); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.http.Close(), d.rpc.Close())
		}
	}()
	own, err := d.keys.Agree()
	if err != nil {
		return nil, err
	}
	d.keyring = cluster.NewKeyring(own, d.keys.Self().Key)
	pins := &d.pins
	pins.Remember(d.member.Keys)
	verifier := pki.NewVerifier(d.keys.CA(), pins.Check, time.Now)
	served := catalog.New(kinds.Table())
	codec := api.NewCodec(served, cfg.CacheMiB<<20)
	if d.openapi, err = openapi.New(codec.Catalog()); err != nil {
		return nil, err
	}
	members := pki.NewVerifier(d.keys.CA(), pins.CheckRaft, time.Now)
	for _, v := range []*pki.Verifier{verifier, members} {
		v.CAs = func(bool) *pki.CAs { return d.keys.Trusted() } // until there is a state
		pins.Follow(v)
	}
	d.dial = dialer{tls: d.keys.ClientConfig(pins.CheckRaft)}
	d.raft, err = d.member.OpenRaft(cfg.DataDir, raftstore.Config{
		Address: d.address, Cluster: d.member.Settings.ClusterID, Codec: codec, Sealer: d.keyring,
		Dial: d.dial.member, Find: d.find, Authorize: onlyMembers(members), Logger: log, Metrics: d.metrics,
		Timeouts: raftstore.Timeouts{Heartbeat: cfg.HeartbeatTimeout.std(), Election: cfg.ElectionTimeout.std()},
		Log:      cfg.Log, DiskReport: d.disk.add, FS: cfg.fs,
	})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.closeRaft(ctx))
		}
	}()
	if why := d.member.Rebuilding; why != "" {
		d.rebuilding.Store(&why)
	}
	d.webhooks = webhook.New(func(ctx context.Context, namespace, name string, port int32) (net.Conn, error) {
		return d.nodes.DialService(ctx, namespace, name, port)
	})
	d.webhooks.Certificate = d.keys.ClientConfig(nil).GetClientCertificate
	d.definitions = customresource.Follow(d.raft, served, d.webhooks)
	pins.Use(d.raft)
	d.keyring.Use(d.raft)
	set := d.member.Settings
	d.tokens = authn.NewAccounts(authn.AccountsConfig{State: d.raft, Static: static,
		Issuer: "https://kubernetes.default.svc." + set.Domain})
	d.api = apiserver.New(apiserver.Config{
		Webhooks: d.webhooks, Log: log,
		Tokens: d.tokens, Roles: controllers.Roles(),
		Store: d.raft, Codec: codec, Alloc: alloc.New(ranges(set)),
		LiveNode: func(node string) (time.Time, bool) { return d.nodes.LastHeartbeat(node) },
		Computed: d.computed(),
	})
	d.users = authn.New(authn.Config{Verifier: verifier, Authorize: d.api.Authorize, Token: d.tokens.User, Log: log})
	d.cluster = cluster.New(cluster.Config{
		Store: d.raft, Members: d.raft, Self: d.member.ID, Keyring: d.keyring, Version: version, Identify: d.users.Call,
		Peer: verifier.FromContext, Certificate: verifier.Certificate,
		As: func(u api.User) cluster.APIWriter { return d.api.As(u) }, Ask: d.dial.ask, Now: time.Now, Log: log,
		FetchVersion: d.dial.version, DataLevel: func() level.Level { return level.Level(d.level.Load()) },
		RotateTokens: func(ctx context.Context, finish bool) (string, int, error) {
			if finish {
				return d.tokens.ForgetKeys(ctx, d.raft)
			}
			return d.tokens.RotateKeys(ctx, d.raft)
		},
	})
	d.nodes = dispatch.New(dispatch.Config{
		Store: d.raft, As: func(u api.User) dispatch.APIWriter { return d.api.As(u) },
		Identify: d.users.Call, Authorize: d.api.Authorize, Connect: d.api.Connect, Leader: d.raft.IsLeader,
		Members: d.cluster.Addresses, CAs: d.keys.CAs, Removed: d.cluster.Removed, TokenKey: d.tokens.SigningKey,
		Cluster: dispatch.Cluster{Domain: set.Domain, DNS: set.DNS().String(), PodCIDR: set.PodCIDR.String(),
			ServiceCIDR: set.ServiceCIDR.String()},
		Wait: 15 * time.Second, Heartbeat: d.heartbeat,
		Log: log,
	})
	if d.audit, err = cfg.openAudit(log); err != nil {
		return nil, err
	}
	d.aggregated = aggregation.New(aggregation.Config{
		Store: d.raft, Client: d.webhooks, Leader: d.raft.IsLeader, Log: log,
		Report: d.api.As(api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}).UpdateStatus,
	})
	d.flight = gateway.NewFlight(gateway.Limits{})
	d.gateway, err = gateway.New(gateway.Config{
		Audit: d.audit, API: d.api, User: d.users.Request, Hold: d.users.Hold, Flight: d.flight,
		Authorize: d.api.Authorize, AuthorizePath: d.api.AuthorizePath, Connect: d.api.Connect, Aggregated: d.aggregated,
		OpenID: d.tokens, Streams: d.nodes, Backends: d.nodes, OpenAPI: d.openapi,
		Live:     []gateway.Check{{Name: "raft", Run: d.alive}},
		Ready:    []gateway.Check{{Name: "data", Run: d.rebuilt}, {Name: "quorum", Run: d.current}},
		Registry: d.metrics, Version: kubeversion.Info(version), Log: log,
	})
	if err != nil {
		return nil, err
	}
	d.grpc = d.grpcServer()
	return d, nil
}

// listen opens the ports before anything else, so that a port in use is reported
// at once.
func (d *controld) listen(ctx context.Context) error {
	var lc net.ListenConfig
	var err error
	if d.http, err = lc.Listen(ctx, "tcp", d.cfg.listen(d.cfg.HTTPSPort)); err != nil {
		return fmt.Errorf("https-port: %w", taken(err))
	}
	if d.rpc, err = lc.Listen(ctx, "tcp", d.cfg.listen(d.cfg.GRPCPort)); err != nil {
		return fmt.Errorf("grpc-port: %w", errors.Join(taken(err), d.http.Close()))
	}
	return nil
}

// taken adds a hint to the error if the port is in use.
func taken(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w; another program has this port: is controld running already?", err)
	}
	return err
}

// onlyMembers returns the authentication check of the Raft service, which accepts only
// members.
func onlyMembers(v *pki.Verifier) func(context.Context) error {
	return func(ctx context.Context) error {
		p, err := v.FromContext(ctx)
		if err != nil {
			return apierr.New(apierr.ErrUnauthorized, "%w", err)
		}
		if p.Role == pki.NoRole {
			return apierr.Unauthorized("Unauthorized: the Raft service needs a member's certificate")
		}
		if p.Role != pki.Member {
			return apierr.Forbidden("", "", errors.New("only members of the cluster may call the Raft service"))
		}
		return nil
	}
}

// heartbeat returns the interval of the nodes' heartbeats. It is short enough
// that a node counts as lost only after several missed heartbeats.
func (d *controld) heartbeat() time.Duration {
	set := settings.Default()
	if snap, err := d.raft.Snapshot(context.Background(), store.At{Level: store.Any}); err == nil { // does not wait
		set = settings.Read(snap)
	}
	return min(set.NodeMonitorGracePeriod/10, 4*time.Second)
}
