package main

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/apiserver/oidc"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/cluster/upkeep"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/dispatch/routefeed"
	"github.com/wherry-project/wherry/internal/health"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/kubeapi/openapi"
	"github.com/wherry-project/wherry/internal/nodecalls"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/scheduler"
)

// controld holds the parts of the daemon.
type controld struct {
	cfg       memberconfig.Config
	log       *slog.Logger
	notify    *daemon.Notifier
	metrics   *prometheus.Registry
	member    member.Member
	keys      *pki.KeyPair
	dial      peers.Dialer // to the other members
	keyring   *cluster.Keyring
	backups   *backupscheduler.Scheduler
	status    *health.Server
	routes    *routefeed.Feed
	queues    *reconcile.Metrics
	scheduler *scheduler.Metrics
	own       netip.Addr // address at which members and nodes reach this machine
	address   string     // gRPC address at own

	static    authn.Tokens  // from the configured token file
	providers *oidc.Issuers // nil if none are configured
	verifier  *pki.Verifier // of clients' certificates
	pins      cluster.Pins

	membership  *upkeep.Membership
	certificate *upkeep.Certificate
	kubeconfig  *upkeep.Kubeconfig
	apiAddress  *upkeep.APIAddress
	disk        *upkeep.Disk
	standby     *upkeep.Standby
	voter       *upkeep.Voter
	pause       func() // stops all parts, for a takeover

	events  *upkeep.Events
	replica upkeep.Raft
	raft    *raftstore.Store
	// definitions keeps the served kinds up to date.
	definitions *customresource.Definitions
	openapi     *openapi.Documents
	api         *apiserver.Server
	users       *authn.Authenticator
	tokens      *authn.Accounts
	audit       *audit.Log // nil if disabled
	nodes       *dispatch.Server
	calls       *nodecalls.Parts
	webhooks    *webhook.Client
	aggregated  *aggregation.APIs
	cluster     *cluster.Server
	kubeapi     *kubeapi.Server
	flight      *kubeapi.Flight // limits shared by HTTPS and gRPC
	grpc        *grpc.Server
	health      *grpcapi.Health
	http, rpc   net.Listener
}

// niceness is the scheduling priority of the daemon.
const niceness = -10

// run runs the daemon.
func run(ctx context.Context, cfg memberconfig.Config) error {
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
	if _, ok := daemon.Await(ctx, notify, log, "an address", cfg.Online); !ok {
		return nil
	}
	for ctx.Err() == nil {
		if _, ok := daemon.Await(ctx, notify, log, "the data directory", cfg.DataFree); !ok {
			break
		}
		if err := serve(ctx, cfg, notify, log); err != nil {
			return err
		}
	}
	return nil
}

// serve runs all parts until ctx ends, or until a takeover wants the member's data.
func serve(ctx context.Context, cfg memberconfig.Config, notify *daemon.Notifier, log *slog.Logger) error {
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
	unpaused, pause := context.WithCancel(ctx)
	defer pause()
	d.pause = pause
	return daemon.Run(unpaused, log, up, d.parts()...)
}
