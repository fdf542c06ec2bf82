// Package controllers assembles the control loops that run on the leader: the
// controllers and the scheduler, each with its own identity.
package controllers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/controllers/apiendpoints"
	"github.com/wherry-project/wherry/internal/controllers/attachdetach"
	"github.com/wherry-project/wherry/internal/controllers/autorollback"
	"github.com/wherry-project/wherry/internal/controllers/clusterroles"
	"github.com/wherry-project/wherry/internal/controllers/configrollout"
	"github.com/wherry-project/wherry/internal/controllers/crd"
	"github.com/wherry-project/wherry/internal/controllers/cronjob"
	"github.com/wherry-project/wherry/internal/controllers/csr"
	"github.com/wherry-project/wherry/internal/controllers/daemonset"
	"github.com/wherry-project/wherry/internal/controllers/deployment"
	"github.com/wherry-project/wherry/internal/controllers/devicetaint"
	"github.com/wherry-project/wherry/internal/controllers/disruption"
	"github.com/wherry-project/wherry/internal/controllers/endpoints"
	"github.com/wherry-project/wherry/internal/controllers/fixtures"
	"github.com/wherry-project/wherry/internal/controllers/gc"
	"github.com/wherry-project/wherry/internal/controllers/hpa"
	"github.com/wherry-project/wherry/internal/controllers/ingress"
	"github.com/wherry-project/wherry/internal/controllers/job"
	"github.com/wherry-project/wherry/internal/controllers/loadbalancer"
	"github.com/wherry-project/wherry/internal/controllers/migration"
	"github.com/wherry-project/wherry/internal/controllers/namespace"
	"github.com/wherry-project/wherry/internal/controllers/nodelife"
	"github.com/wherry-project/wherry/internal/controllers/podgc"
	"github.com/wherry-project/wherry/internal/controllers/policystatus"
	"github.com/wherry-project/wherry/internal/controllers/quota"
	"github.com/wherry-project/wherry/internal/controllers/replica"
	"github.com/wherry-project/wherry/internal/controllers/replicaset"
	"github.com/wherry-project/wherry/internal/controllers/replicationcontroller"
	"github.com/wherry-project/wherry/internal/controllers/resourceclaim"
	"github.com/wherry-project/wherry/internal/controllers/rootca"
	"github.com/wherry-project/wherry/internal/controllers/serviceaccount"
	"github.com/wherry-project/wherry/internal/controllers/servicecidr"
	"github.com/wherry-project/wherry/internal/controllers/statefulset"
	"github.com/wherry-project/wherry/internal/controllers/token"
	"github.com/wherry-project/wherry/internal/controllers/ttl"
	"github.com/wherry-project/wherry/internal/controllers/volume"
	"github.com/wherry-project/wherry/internal/controllers/volumesnapshot"
	"github.com/wherry-project/wherry/internal/controllers/volumestamp"
	"github.com/wherry-project/wherry/internal/controllers/volumetransfer"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/scheduler"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Config holds the dependencies of the control loops.
type Config struct {
	// Source is the store that the loops read; API is the server through which
	// they write.
	Source reconcile.Source
	API    *apiserver.Server
	// LastSeen returns when this leader last received a heartbeat from a node or,
	// before the first heartbeat, when it became leader: dispatch.Server.LastSeen.
	LastSeen func(node string) time.Time
	// Lag returns how far a node is behind its assignment: dispatch.Server.Lag.
	Lag nodelife.Lag
	// Nodes connects to the nodes: dispatch.Server.
	Nodes volumetransfer.Nodes
	// Metrics reads metrics from the API servers of extensions: aggregation.APIs.
	Metrics hpa.Metrics
	// EmptyAggregated deletes the objects that aggregated API servers store in a namespace:
	// aggregation.APIs.Empty.
	EmptyAggregated func(ctx context.Context, u api.User, namespace string) (map[string]int, error)
	// RolloutHold is how long a rolling update of a Deployment pauses after its
	// first step.
	RolloutHold time.Duration
	// Serving returns the HTTPS addresses of the members that currently respond.
	// They become the endpoints of default/kubernetes. It is called every few
	// seconds.
	Serving func(ctx context.Context) []netip.AddrPort
	// Fixtures holds the objects that every cluster has: bootstrap.Fixtures.
	Fixtures []api.Object
	// CA returns the certificates (PEM) with which clients verify the API server.
	CA func(*store.Snapshot) (string, error)
	// Rewound returns the revision of the latest restore, recovery or takeover: cluster.Rewound.
	Rewound func(*store.Snapshot) uint64
	// Lineage returns the key that signs the stamps of volumes, and the state's past. Without it, volumes get no stamps, and the hashes
	// of workloads' configurations have no key.
	Lineage volumestamp.Lineage
	// Schemas returns an OpenAPI v3 document by its path, such as apis/apps/v1.
	Schemas func(path string) ([]byte, error)
	// Authority returns the cluster's CA, which signs approved certificate
	// requests.
	Authority func(*store.Snapshot) (*pki.Authority, error)
	// Tokens issues the tokens that are stored in Secrets.
	Tokens *authn.Accounts
	// Queues and Scheduler receive the metrics of the loops. They may be nil.
	Queues    *reconcile.Metrics
	Scheduler *scheduler.Metrics
	// Domain is the cluster's DNS domain.
	Domain string
	// Host is the name of this member in Events.
	Host string
	Log  *slog.Logger
}

// clusterKey returns the key of Lineage, or nil without Lineage.
func (cfg Config) clusterKey(s *store.Snapshot) ([]byte, error) {
	if cfg.Lineage == nil {
		return nil, nil
	}
	lineage, err := cfg.Lineage(s)
	if err == nil && len(lineage.Key) == 0 {
		err = errors.New("the state has no cluster key")
	}
	return lineage.Key, err
}

// All returns new control loops, as parts that run only on the leader. Start
// them only after this replica has applied everything that was committed before
// it became leader.
func All(cfg Config) []daemon.Part {
	var parts []daemon.Part
	recorder := func(id reconcile.Identity) reconcile.Recorder {
		if id.EventSource == "" {
			return nil
		}
		r := events.New(cfg.API.As(id.User), cfg.API.Codec().Catalog(), id.EventSource, cfg.Host, cfg.Log)
		parts = append(parts, daemon.Ready("events of "+id.EventSource, r.Run)) // starts before the loop and stops after it
		return r
	}
	for _, c := range build(cfg, recorder) {
		c.Metrics = cfg.Queues
		parts = append(parts, daemon.Ready(c.Name, func(ctx context.Context) error { return c.Run(ctx, cfg.Source, cfg.Log) }))
	}
	s := scheduler.New(cfg.Source, cfg.API.As(scheduler.Identity.User), recorder(scheduler.Identity), cfg.Log)
	s.Metrics = cmp.Or(cfg.Scheduler, s.Metrics)
	return append(parts, daemon.Ready(scheduler.Identity.Name, s.Run))
}

// ImageUpdates is the identity of the automatic updates of images, which package health/imageupdates runs.
var ImageUpdates = reconcile.NewIdentity("image-update").
	Allow("update", "apps", "deployments statefulsets").
	Allow("update", "batch", "jobs").
	Allow("update", "", "persistentvolumeclaims").
	Allow("create update", snapshots.Group, "volumesnapshots").
	Events("image-update-controller")

// Roles returns the built-in roles of the controllers and the scheduler.
func Roles() authz.Roles {
	all := []reconcile.Identity{scheduler.Identity, ImageUpdates}
	for _, e := range table(Config{}, nil) {
		all = append(all, e.identity)
	}
	return reconcile.Roles(all...)
}

// build returns new controllers, each with the writer and the recorder of its identity.
func build(cfg Config, recorder func(reconcile.Identity) reconcile.Recorder) (all []reconcile.Controller) {
	for _, e := range table(cfg, func(c ...reconcile.Controller) { all = append(all, c...) }) {
		e.build(cfg.API.As(e.identity.User), recorder(e.identity))
	}
	return all
}

type (
	writer   = *apiserver.Direct
	recorder = reconcile.Recorder
)

// entry holds an identity and a function that builds the controllers with that identity.
type entry struct {
	identity reconcile.Identity
	build    func(writer, recorder)
}

// table lists all controllers. The build functions pass their controllers to add.
func table(cfg Config, add func(...reconcile.Controller)) []entry {
	self := reconcile.Identity{User: api.User{Name: "system:apiserver", Groups: []string{authz.Masters}}}
	return []entry{
		{replicaset.Identity, func(w writer, r recorder) { add(replicaset.New(w, r)) }},
		{replicationcontroller.Identity, func(w writer, r recorder) { add(replicationcontroller.New(w, r)) }},
		{deployment.Identity, func(w writer, r recorder) { add(deployment.New(w, r, cfg.RolloutHold)) }},
		{daemonset.Identity, func(w writer, r recorder) { add(daemonset.New(w, r)) }},
		{cronjob.Identity, func(w writer, r recorder) { add(cronjob.New(w, r)) }},
		{job.Identity, func(w writer, r recorder) { add(job.New(w, r), job.Orphans(w)) }},
		{job.CleanerIdentity, func(w writer, _ recorder) { add(job.Cleaner(w)) }},
		{statefulset.Identity, func(w writer, r recorder) { add(statefulset.New(w, r)) }},
		{autorollback.Identity, func(w writer, r recorder) { add(autorollback.New(w.KeepOwners(), r, cfg.Rewound)) }},
		{hpa.Identity, func(w writer, r recorder) { add(hpa.New(w, cfg.Metrics, r)) }},
		{configrollout.Identity, func(w writer, r recorder) {
			add(configrollout.New(w.KeepOwners(), r, cfg.clusterKey, configrollout.Settle)...)
		}},
		{volume.Identity, func(w writer, r recorder) { add(volume.New(cfg.Source, w, w.KeepOwners(), r, cfg.Rewound)) }},
		{replica.Identity, func(w writer, r recorder) { add(replica.New(w, r, cfg.Nodes)...) }},
		{volume.EphemeralIdentity, func(w writer, r recorder) { add(volume.Ephemeral(w, r)) }},
		{volume.AttributesIdentity, func(w writer, _ recorder) { add(volume.Attributes(w)) }},
		{resourceclaim.Identity, func(w writer, r recorder) { add(resourceclaim.New(w, r)...) }},
		{devicetaint.Identity, func(w writer, r recorder) { add(devicetaint.New(w, r)) }},
		{attachdetach.Identity, func(w writer, r recorder) { add(attachdetach.New(w, r)) }},
		{volumetransfer.Identity, func(w writer, r recorder) { add(volumetransfer.New(cfg.Source, w, r, cfg.Nodes)) }},
		{volumestamp.Identity, func(w writer, r recorder) {
			if cfg.Lineage != nil {
				add(volumestamp.New(w, r, cfg.Nodes, cfg.Lineage)...)
			}
		}},
		{volumesnapshot.Identity, func(w writer, r recorder) { add(volumesnapshot.New(cfg.Source, w, r, cfg.Nodes)...) }},
		{endpoints.Identity, func(w writer, r recorder) { add(endpoints.New(w, r)) }},
		{endpoints.ObjectsIdentity, func(w writer, _ recorder) { add(endpoints.Objects(w)) }},
		{endpoints.MirrorIdentity, func(w writer, _ recorder) { add(endpoints.Mirror(w)) }},
		{loadbalancer.Identity, func(w writer, r recorder) { add(loadbalancer.New(w, r)) }},
		{ingress.Identity, func(w writer, r recorder) { add(ingress.New(w, r, cfg.Domain)...) }},
		{servicecidr.Identity, func(w writer, _ recorder) { add(servicecidr.New(w), servicecidr.Addresses(w)) }},
		{namespace.Identity, func(w writer, _ recorder) {
			add(namespace.New(w, func(ctx context.Context, name string) (map[string]int, error) {
				return cfg.EmptyAggregated(ctx, namespace.Identity.User, name)
			}))
		}},
		{gc.Identity, func(w writer, r recorder) { add(gc.New(w, r)) }},
		{nodelife.Identity, func(w writer, r recorder) { add(nodelife.New(w, r, cfg.LastSeen, cfg.Lag)) }},
		{podgc.Identity, func(w writer, _ recorder) { add(podgc.New(w)) }},
		{disruption.Identity, func(w writer, r recorder) { add(disruption.New(w, r), disruption.Stale(w)) }},
		{serviceaccount.Identity, func(w writer, _ recorder) { add(serviceaccount.New(w)) }},
		{token.Identity, func(w writer, _ recorder) { add(token.New(w, cfg.Tokens, cfg.CA)) }},
		{rootca.Identity, func(w writer, _ recorder) { add(rootca.New(w, cfg.CA), rootca.Extension(w, cfg.CA)) }},
		{clusterroles.Identity, func(w writer, _ recorder) { add(clusterroles.New(w)) }},
		{self, func(w writer, _ recorder) {
			add(clusterroles.Defaults(w, Roles()), crd.New(w))
			add(policystatus.New(w, cfg.API.Codec().Catalog(), cfg.Schemas), fixtures.New(w, cfg.API.Kinds(), cfg.Fixtures))
		}},
		{csr.Identity, func(w writer, _ recorder) { add(csr.New(w, cfg.Authority), csr.Cleaner(w), csr.PodCleaner(w)) }},
		{migration.Identity, func(w writer, _ recorder) { add(migration.New(w.KeepOwners(), cfg.API.Codec().Catalog())) }},
		{ttl.Identity, func(w writer, _ recorder) { add(ttl.New(w)) }},
		{quota.Identity, func(w writer, _ recorder) { add(quota.New(w)) }},
		{apiendpoints.Identity, func(w writer, _ recorder) { add(apiendpoints.New(w, cfg.Serving)) }},
	}
}
