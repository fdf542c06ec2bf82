// Package nodecalls assembles the parts of the control plane that call the nodes. Each uses the generated
// client of wherry.internal.v1.Node, which it gets from package dispatch.
package nodecalls

import (
	"context"
	"log/slog"

	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/nodecalls/backupjobs"
	"github.com/wherry-project/wherry/internal/nodecalls/imageservice"
	"github.com/wherry-project/wherry/internal/nodecalls/ingresswait"
	"github.com/wherry-project/wherry/internal/nodecalls/nodeusage"
	"github.com/wherry-project/wherry/internal/nodecalls/podstreams"
	"github.com/wherry-project/wherry/internal/store"
)

// Config connects the parts to the rest of a member.
type Config struct {
	Store store.Reader
	Nodes *dispatch.Server
	// Writer changes the list of imported images.
	Writer imageservice.Writer
	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)
	// Authorize returns an error unless the user may perform verb on the target.
	Authorize func(u api.User, t api.Target, verb string) error
	// Admit runs admission webhooks and policies for a stream. It may be nil.
	Admit func(ctx context.Context, u api.User, t api.Target, options runtime.Object) error
	Log   *slog.Logger
}

// Parts holds the parts that other parts of a member use.
type Parts struct {
	Streams *podstreams.Streams
	Usage   *nodeusage.Reader
	Ingress ingresswait.Waiter
	Backups *backupjobs.Transport

	cfg Config
}

// New creates the parts.
func New(cfg Config) *Parts {
	streams := &podstreams.Streams{Store: cfg.Store, Nodes: cfg.Nodes}
	return &Parts{
		Streams: streams,
		Usage:   nodeusage.New(cfg.Store, cfg.Nodes, cfg.Log),
		Ingress: ingresswait.Waiter{Store: cfg.Store, Dial: streams.DialPod, Log: cfg.Log},
		Backups: &backupjobs.Transport{Client: cfg.Nodes.Client, Identify: cfg.Identify},
		cfg:     cfg,
	}
}

// Register adds the parts' gRPC services to a server.
func (p *Parts) Register(s grpc.ServiceRegistrar) {
	c := p.cfg
	wherryv1.RegisterPodsServer(s, &podstreams.Pods{
		Streams:   p.Streams,
		Identify:  c.Identify,
		Authorize: c.Authorize,
		Admit:     c.Admit,
	})
	wherryv1.RegisterImagesServer(s, &imageservice.Images{
		Store:     c.Store,
		Nodes:     c.Nodes,
		Writer:    c.Writer,
		Identify:  c.Identify,
		Authorize: c.Authorize,
	})
	internalv1.RegisterPeerImagesServer(s, &imageservice.Peers{Store: c.Store, Nodes: c.Nodes, Identify: c.Identify})
	internalv1.RegisterJobRepositoriesServer(s, p.Backups)
}
