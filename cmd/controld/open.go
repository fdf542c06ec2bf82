package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/listeners"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	kubeversion "github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/cluster/restore"
	"github.com/wherry-project/wherry/internal/cluster/upkeep"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/controllers/replica"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/dispatch/routefeed"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/kubeapi/openapi"
	"github.com/wherry-project/wherry/internal/nodecalls"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/scheduler"
)

// open creates all parts. Only Raft is active before daemon.Run starts them.
func open(ctx context.Context, cfg memberconfig.Config, log *slog.Logger) (*controld, error) {
	d := &controld{cfg: cfg, log: log, notify: &daemon.Notifier{}, disk: upkeep.NewDisk(cfg.DataDir),
		metrics: telemetry.NewRegistry("controld", version)}
	implemented := kubeversion.Info(version)
	telemetry.KubernetesVersion(d.metrics, implemented.Major, implemented.Minor, implemented.GitVersion)
	d.queues = reconcile.NewMetrics(d.metrics)
	d.scheduler = scheduler.NewMetrics(d.metrics)
	if err := d.openMember(); err != nil {
		return nil, err
	}
	// The ports are opened before the store, so that a port in use is reported at once.
	var err error
	if d.http, d.rpc, err = listeners.Open(ctx, cfg.Listen(cfg.HTTPSPort), cfg.Listen(cfg.GRPCPort)); err != nil {
		return nil, err
	}
	d.flight = kubeapi.NewFlight(kubeapi.Limits{})
	d.http = d.flight.Untrusted().Listener(d.http)
	d.rpc = d.flight.Untrusted().Listener(d.rpc)
	served := catalog.New(kinds.Table())
	codec := api.NewCodec(served, cfg.CacheMiB<<20)
	if err := d.openStore(codec); err != nil {
		return nil, errors.Join(err, d.http.Close(), d.rpc.Close())
	}
	d.openServices(served, codec)
	d.openUpkeep()
	if err := d.openTransports(); err != nil {
		return nil, errors.Join(err, d.replica.Close(ctx), d.http.Close(), d.rpc.Close())
	}
	return d, nil
}

// openMember reads this member's identity from the data directory and checks the configuration against it.
func (d *controld) openMember() (err error) {
	if err := writable.Check(member.File(d.cfg.DataDir)); err != nil {
		return fmt.Errorf("the file system of %s accepts no writes: %w", d.cfg.DataDir, err)
	}
	if d.member, d.keys, err = member.Open(d.cfg.DataDir); err != nil {
		return err
	}
	if err := d.member.CheckDeposed(d.cfg.DataDir); err != nil {
		return err
	}
	if err := d.cfg.CheckFixed(d.member.Settings); err != nil {
		return err
	}
	if err := restore.ClearDrills(d.cfg.DataDir); err != nil {
		return err
	}
	if d.static, err = d.cfg.StaticTokens(); err != nil {
		return err
	}
	if d.providers, err = d.readProviders(); err != nil {
		return err
	}
	if d.own, err = d.cfg.Advertise(); err != nil {
		return err
	}
	if err := daemon.RememberAddress(d.cfg.DataDir, d.own); err != nil { // a full disk must not stop the member
		d.log.Warn("record address failed", "err", err)
	}
	d.address = d.cfg.GRPCAddress(d.own)
	return nil
}

// openStore starts the Raft replica, with the keys that seal its records and authenticate its peers.
func (d *controld) openStore(codec *api.Codec) error {
	own, err := d.keys.Agree()
	if err != nil {
		return err
	}
	d.keyring = cluster.NewKeyring(own, d.keys.Self().Key)
	pins := &d.pins
	pins.Remember(d.member.Keys)
	d.verifier = pki.NewVerifier(d.keys.CA(), pins.Check, time.Now)
	members := pki.NewVerifier(d.keys.CA(), pins.CheckRaft, time.Now)
	for _, v := range []*pki.Verifier{d.verifier, members} {
		v.CAs = func(bool) *pki.CAs { return d.keys.Trusted() } // until the replica has the cluster's CAs
		pins.Follow(v)
	}
	d.dial = peers.Dialer{TLS: d.keys.ClientConfig(pins.CheckRaft)}
	d.raft, err = d.member.OpenRaft(d.cfg.DataDir, raftstore.Config{
		Address: d.address, Cluster: d.member.Settings.ClusterID, Codec: codec, Sealer: d.keyring,
		Dial: d.dial.ConnectRaft, Find: d.finder().Find, Authorize: d.trustMembers(members), Logger: d.log, Metrics: d.metrics,
		Timeouts: raftstore.Timeouts{Heartbeat: d.cfg.HeartbeatTimeout.Std(), Election: d.cfg.ElectionTimeout.Std()},
		Log:      d.cfg.Log, DiskReport: d.disk.Report, FS: d.cfg.FS, LeadLast: d.cfg.LeadsLast(),
	})
	if err != nil {
		return err
	}
	d.replica = upkeep.Raft{Store: d.raft}
	pins.Use(d.raft)
	d.keyring.Use(d.raft)
	return nil
}

// finder returns the Finder for members whose addresses have changed.
func (d *controld) finder() peers.Finder {
	return peers.Finder{SharedNames: d.cfg.ServerNames, Joined: d.member.Joined}
}

// openServices creates the API server, the authenticator, and the services for members and nodes.
func (d *controld) openServices(served *catalog.Catalog, codec *api.Codec) {
	d.webhooks = webhook.New(d.dialService)
	d.definitions = customresource.Follow(d.raft, served, d.webhooks)
	set := d.member.Settings
	accounts := authn.AccountsConfig{State: d.raft, Static: d.static, Issuer: d.tokenIssuer(), NodeKey: cluster.NodeKey}
	if d.providers != nil {
		accounts.External = d.providers
	}
	d.tokens = authn.NewAccounts(accounts)
	d.api = apiserver.New(apiserver.Config{
		Webhooks: d.webhooks, Log: d.log,
		Tokens: d.tokens, Roles: controllers.Roles(),
		Store: d.raft, Codec: codec, Alloc: alloc.New(memberconfig.Ranges(set)),
		LiveNode: func(node string) (time.Time, bool) { return d.nodes.LastHeartbeat(node) },
		Computed: d.computed(),
		Voters:   d.voters,
	})
	d.events = upkeep.NewEvents(d.member.Name, func(u api.User) events.Sink { return d.api.As(u) }, codec.Catalog(), d.log)
	d.users = authn.New(authn.Config{
		Verifier: d.verifier, CatchUp: d.raft.CatchUp, Token: d.tokens.User, StillValid: d.tokens.StillValid,
		Authorize: d.api.Authorize, AuthorizePath: d.api.AuthorizePath, Accepted: d.trustUser, Log: d.log,
	})
	d.cluster = cluster.New(cluster.Config{
		Store: d.raft, Members: d.raft, Self: d.member.ID, Keyring: d.keyring, Version: version, Identify: d.users.Call,
		Peer: d.verifier.FromContext, Certificate: d.verifier.Certificate,
		As: func(u api.User) cluster.APIWriter { return d.api.As(u) }, Ask: d.dial.CheckHealth, Now: time.Now, Log: d.log,
		LastHeartbeat: func(node string) (time.Time, bool) { return d.nodes.LastHeartbeat(node) },
		FetchVersion:  d.dial.Version, Disk: d.diskState, LeadsLast: d.cfg.LeadsLast(),
		DataLevel:      func() level.Level { return d.membership.DataLevel() },
		Authentication: d.authenticationState,
		RotateTokens: func(ctx context.Context, finish bool) (string, int, error) {
			if finish {
				return d.tokens.ForgetKeys(ctx, d.raft)
			}
			return d.tokens.RotateKeys(ctx, d.raft)
		},
	})
	d.webhooks.Certificate = d.cluster.CAs().FrontProxyCertificate
	d.nodes = dispatch.New(dispatch.Config{
		Store: d.raft, As: func(u api.User) dispatch.APIWriter { return d.api.As(u) },
		Identify: d.users.Call, AwaitIngress: d.awaitIngress, Leader: d.raft.IsLeader, Rewound: cluster.Rewound,
		Members: d.cluster.Addresses, CAs: d.keys.CAs, Removed: d.cluster.Removed, TokenKey: d.tokens.SigningKey,
		Cluster: dispatch.Cluster{Domain: set.Domain, DNS: set.DNS().String(), PodCIDR: set.PodCIDR.String(),
			ServiceCIDR: set.ServiceCIDR.String()},
		Wait: 15 * time.Second, Heartbeat: func() time.Duration { return dispatch.HeartbeatInterval(d.raft) },
		Log: d.log,
	})
	d.nodes.Register(d.metrics)
	replica.Register(d.metrics, d.raft)
	d.calls = nodecalls.New(nodecalls.Config{
		Store:     d.raft,
		Nodes:     d.nodes,
		Writer:    d.api.As(api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}),
		Identify:  d.users.Call,
		Authorize: d.api.Authorize,
		Admit:     d.api.Connect,
		Log:       d.log,
	})
	d.backups = d.newBackupScheduler()
	d.routes = routefeed.New(d.raft, d.log)
	d.status = d.newStatus()
}

// awaitIngress waits for the ingressd pods. It calls the nodes, so it is created after their sessions.
func (d *controld) awaitIngress(ctx context.Context, namespace string, revision uint64, present func(string) bool) error {
	return d.calls.Ingress.Await(ctx, namespace, revision, present)
}

// openTransports creates the HTTPS server and the gRPC server, which share the audit log and the request limits.
func (d *controld) openTransports() (err error) {
	if d.openapi, err = openapi.New(d.api.Codec().Catalog()); err != nil {
		return err
	}
	if d.audit, err = d.cfg.OpenAudit(d.log); err != nil {
		return err
	}
	d.aggregated = aggregation.New(aggregation.Config{
		Store: d.raft, Client: d.webhooks, Leader: d.raft.IsLeader, Registry: d.metrics, Log: d.log,
		Report: d.api.As(api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}).UpdateStatus,
	})
	d.kubeapi = kubeapi.New(kubeapi.Config{
		Audit: d.audit, API: d.api, User: d.users.Request, Hold: d.users.Hold, Flight: d.flight, HasRole: d.api.HasRole,
		Authorize: d.api.Authorize, AuthorizePath: d.api.AuthorizePath, Connect: d.api.Connect, Aggregated: d.aggregated,
		OpenID: d.tokens, Streams: d.calls.Streams, Backends: d.calls.Streams,
		OpenAPI: d.openapi, Routes: d.routes.Serve,
		Live: []kubeapi.Check{{Name: "raft", Run: d.replica.Alive}},
		Ready: []kubeapi.Check{
			{Name: "data", Run: d.membership.CheckData},
			{Name: "disk", Run: d.replica.Writable},
			{Name: "quorum", Run: d.replica.Current},
		},
		Registry: d.metrics, Version: kubeversion.Info(version), Log: d.log,
	})
	d.grpc = d.grpcServer()
	return nil
}

// voters returns the number of voting members.
func (d *controld) voters() int {
	return len(filter.Slice(d.raft.Members(), func(m raftstore.Member) bool { return m.Voter }))
}
