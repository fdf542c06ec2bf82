// Package controllers assembles the control loops that run on the leader: the
// controllers and the scheduler, each with its own identity.
package controllers

import (
	"context"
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
	"github.com/wherry-project/wherry/internal/controllers/clusterroles"
	"github.com/wherry-project/wherry/internal/controllers/configrollout"
	"github.com/wherry-project/wherry/internal/controllers/crd"
	"github.com/wherry-project/wherry/internal/controllers/cronjob"
	"github.com/wherry-project/wherry/internal/controllers/csr"
	"github.com/wherry-project/wherry/internal/controllers/daemonset"
	"github.com/wherry-project/wherry/internal/controllers/deployment"
	"github.com/wherry-project/wherry/internal/controllers/disruption"
	"github.com/wherry-project/wherry/internal/controllers/endpoints"
	"github.com/wherry-project/wherry/internal/controllers/fixtures"
	"github.com/wherry-project/wherry/internal/controllers/gc"
	"github.com/wherry-project/wherry/internal/controllers/hpa"
	"github.com/wherry-project/wherry/internal/controllers/job"
	"github.com/wherry-project/wherry/internal/controllers/loadbalancer"
	"github.com/wherry-project/wherry/internal/controllers/namespace"
	"github.com/wherry-project/wherry/internal/controllers/nodelife"
	"github.com/wherry-project/wherry/internal/controllers/podgc"
	"github.com/wherry-project/wherry/internal/controllers/policystatus"
	"github.com/wherry-project/wherry/internal/controllers/quota"
	"github.com/wherry-project/wherry/internal/controllers/replicaset"
	"github.com/wherry-project/wherry/internal/controllers/replicationcontroller"
	"github.com/wherry-project/wherry/internal/controllers/rootca"
	"github.com/wherry-project/wherry/internal/controllers/serviceaccount"
	"github.com/wherry-project/wherry/internal/controllers/servicecidr"
	"github.com/wherry-project/wherry/internal/controllers/statefulset"
	"github.com/wherry-project/wherry/internal/controllers/token"
	"github.com/wherry-project/wherry/internal/controllers/ttl"
	"github.com/wherry-project/wherry/internal/controllers/volume"
	"github.com/wherry-project/wherry/internal/controllers/volumemove"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/scheduler"
	"github.com/wherry-project/wherry/internal/store"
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
	// Nodes connects to the nodes: dispatch.Server.
	Nodes volumemove.Nodes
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
	// Members returns the user names of the cluster's members.
	Members func(*store.Snapshot) []string
	// Schemas returns an OpenAPI v3 document by its path, such as apis/apps/v1.
	Schemas func(path string) ([]byte, error)
	// Authority returns the cluster's CA, which signs approved certificate
	// requests.
	Authority func(*store.Snapshot) (*pki.Authority, error)
	// Tokens issues the tokens that are stored in Secrets.
	Tokens *authn.Accounts
	// Host is the name of this member in Events.
	Host string
	Log  *slog.Logger
}

// All returns new control loops, as parts that run only on the leader. Start
// them only after this replica has applied everything that was committed before
// it became leader.
func All(cfg Config) []daemon.Part {
	l := &list{cfg: cfg}
	l.add(replicaset.New(l.as(replicaset.Name), l.recorder(replicaset.Name)))
	l.add(replicationcontroller.New(l.as(replicationcontroller.Name),
		l.events("replication-controller", authz.Controller(replicationcontroller.Name))))
	l.add(deployment.New(l.as(deployment.Name), l.as(deployment.Name).KeepOwners(), l.recorder(deployment.Name), cfg.RolloutHold))
	l.add(daemonset.New(l.as(daemonset.Name), l.events("daemonset-controller", authz.Controller(daemonset.Name))))
	l.add(cronjob.New(l.as(cronjob.Name), l.recorder(cronjob.Name)))
	l.add(job.New(l.as(job.Name), l.recorder(job.Name)))
	l.add(job.Orphans(l.as(job.Name)))
	l.add(job.Cleaner(l.as(job.CleanerName)))
	l.add(statefulset.New(l.as(statefulset.Name), l.recorder(statefulset.Name)))
	l.add(hpa.New(cfg.API.As(api.User{Name: authz.Autoscaler}), cfg.Metrics, l.events(hpa.Name, authz.Autoscaler)))
	for _, c := range configrollout.New(l.as(configrollout.Name).KeepOwners(), l.recorder(configrollout.Name), configrollout.Settle) {
		l.add(c)
	}
	l.schedule()
	l.add(volume.New(l.as(volume.Name), l.events("persistentvolume-controller", authz.Controller(volume.Name))))
	l.add(volume.Ephemeral(l.as(volume.EphemeralName), l.recorder(volume.EphemeralName)))
	l.add(attachdetach.New(l.as(attachdetach.Name), l.events("attachdetach-controller", authz.Controller(attachdetach.Name))))
	l.add(volumemove.New(cfg.Source, l.as(volumemove.Name), l.recorder(volumemove.Name), cfg.Nodes))
	l.add(endpoints.New(l.as(endpoints.Name)))
	l.add(endpoints.Objects(l.as(endpoints.ObjectsName)))
	l.add(endpoints.Mirror(l.as(endpoints.MirrorName)))
	l.add(loadbalancer.New(l.as(loadbalancer.Name), l.events("service-controller", authz.Controller(loadbalancer.Name))))
	l.add(servicecidr.New(l.as(servicecidr.Name)))
	l.add(servicecidr.Addresses(l.as(servicecidr.Name)))
	l.add(namespace.New(l.as(namespace.Name), func(ctx context.Context, name string) (map[string]int, error) {
		return cfg.EmptyAggregated(ctx, api.User{Name: authz.Controller(namespace.Name)}, name)
	}))
	l.add(gc.New(l.as(gc.Name), l.events("garbage-collector-controller", authz.Controller(gc.Name))))
	l.add(nodelife.New(l.as(nodelife.Name), l.events("node-controller", authz.Controller(nodelife.Name)), cfg.LastSeen))
	l.add(podgc.New(l.as(podgc.Name)))
	l.add(disruption.New(l.as(disruption.Name), l.events("controllermanager", authz.Controller(disruption.Name))))
	l.add(disruption.Stale(l.as(disruption.Name)))
	l.add(serviceaccount.New(l.as(serviceaccount.Name)))
	l.add(token.New(l.as(token.Name), cfg.Tokens, cfg.CA))
	l.add(rootca.New(l.as(rootca.Name), cfg.CA))
	l.add(rootca.Extension(l.as(rootca.Name), cfg.CA, cfg.Members))
	l.add(clusterroles.New(l.as(clusterroles.Name)))
	self := cfg.API.As(api.User{Name: "system:apiserver", Groups: []string{authz.Masters}})
	l.add(clusterroles.Defaults(self))
	l.add(crd.New(self))
	l.add(policystatus.New(self, cfg.API.Codec().Catalog(), cfg.Schemas))
	l.add(fixtures.New(self, cfg.API.Kinds(), cfg.Fixtures))
	l.add(csr.New(l.as(csr.Name), cfg.Authority))
	l.add(csr.Cleaner(l.as(csr.Name)))
	l.add(ttl.New(l.as(ttl.Name)))
	l.add(quota.New(l.as(quota.Name)))
	l.add(apiendpoints.New(l.as(apiendpoints.Name), cfg.Serving))
	return l.parts
}

func (l *list) schedule() {
	writer := l.cfg.API.As(api.User{Name: authz.Scheduler})
	s := scheduler.New(l.cfg.Source, writer, l.events(scheduler.Name, authz.Scheduler), l.cfg.Log)
	l.parts = append(l.parts, daemon.Ready("scheduler", s.Run))
}

// list collects the parts. An event recorder comes before the loop that uses it.
type list struct {
	cfg   Config
	parts []daemon.Part
}

// as returns the API with a controller's identity.
func (l *list) as(name string) *apiserver.Direct {
	return l.cfg.API.As(api.User{Name: authz.Controller(name)})
}

// recorder returns a controller's event recorder and adds it to the parts.
func (l *list) recorder(name string) reconcile.Recorder {
	return l.events(name+"-controller", authz.Controller(name))
}

func (l *list) events(component, user string) reconcile.Recorder {
	r := events.New(l.cfg.API.As(api.User{Name: user}), l.cfg.API.Codec().Catalog(), component, l.cfg.Host, l.cfg.Log)
	l.parts = append(l.parts, daemon.Ready("events of "+component, r.Run))
	return r
}

func (l *list) add(c reconcile.Controller) {
	l.parts = append(l.parts, daemon.Ready(c.Name, func(ctx context.Context) error {
		return c.Run(ctx, l.cfg.Source, l.cfg.Log)
	}))
}
