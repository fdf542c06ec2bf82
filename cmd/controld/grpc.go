package main

import (
	"context"
	"time"

	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/connbudget"
	"github.com/wherry-project/wherry/internal/apiserver/descriptors"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/apiserver/listeners"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/dispatch/routelist"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/nodecalls/volumeservice"
	"github.com/wherry-project/wherry/internal/pki"
)

// openMethods returns the methods and services that need no client certificate,
// and the Raft service, which authenticates its callers itself.
func openMethods() []string {
	return []string{
		internalv1.Membership_Join_FullMethodName, internalv1.Membership_CheckJoin_FullMethodName,
		"/wherry.internal.v1.Raft/", "/grpc.health.v1.Health/",
		"/grpc.reflection.v1.ServerReflection/", "/grpc.reflection.v1alpha.ServerReflection/",
	}
}

// maxStreams bounds the concurrent streams of one connection, as over HTTPS.
const maxStreams = 1000

// grpcServer returns the gRPC server with all its services.
func (d *controld) grpcServer() *grpc.Server {
	auditor := grpcapi.Auditor{Log: d.audit, Catalog: d.api.Codec().Catalog(), User: d.users.Call}
	guard := grpcapi.Guard{Log: d.log} // first, and again behind the auditor, so that a call that panics is audited
	size := grpcapi.SizeLimit{User: d.users.Call, HasRole: d.api.HasRole}
	s := grpc.NewServer(
		connbudget.TLS(d.keys.ServerConfig()),
		grpc.ForceServerCodecV2(kubeapi.Codec(grpcapi.Codec())),
		grpc.InTapHandle(d.flight.Tap),
		connbudget.CancelOnClose(),
		grpc.ChainUnaryInterceptor(kubeapi.ArrivedUnary, apierr.ServerUnary, guard.Unary, grpcapi.UnaryAction,
			d.flight.Answers(d.users.Call), auditor.Unary, guard.Unary,
			grpcapi.AnswerInTime, d.users.ServerUnary(openMethods()...), size.Unary, d.flight.Unary(d.users.Call), grpcapi.UnaryValues),
		grpc.ChainStreamInterceptor(kubeapi.ArrivedStream, apierr.ServerStream, guard.Stream, auditor.Stream, guard.Stream,
			d.users.ServerStream(openMethods()...), d.flight.Untrusted().Stream, grpcapi.StreamValues, grpcapi.StreamAction, size.Stream),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(bytestream.StreamWindow),
		grpc.StaticConnWindowSize(bytestream.ConnWindow),
		grpc.MaxHeaderListSize(connbudget.MaxHeaderBytes),
		connbudget.NoCompression(),
		grpc.ReadBufferSize(0), // TLS buffers already; the default would take 32 KiB more for each node
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 20 * time.Second, Timeout: listeners.KeepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
	)
	d.raft.Register(s)
	resources := grpcapi.NewService(d.api, d.users.Call)
	resources.Audit = d.audit
	resources.EnterWrite = d.flight.EnterWrite
	wherryv1.RegisterResourcesServer(s, resources)
	internalv1.RegisterNodesServer(s, d.nodes)
	d.calls.Register(s)
	wherryv1.RegisterVolumesServer(s, &volumeservice.Service{
		Identify:  d.users.Call,
		Authorize: d.api.Authorize,
		As:        func(u api.User) volumeservice.Objects { return d.api.As(u) },
		Node:      d.nodes.Client,
		Voters:    d.voters,
	})
	wherryv1.RegisterClusterServer(s, d.cluster)
	internalv1.RegisterMembershipServer(s, d.cluster)
	wherryv1.RegisterBackupsServer(s, d.backups)
	internalv1.RegisterBackupLocationsServer(s, d.backups)
	wherryv1.RegisterHistoryServer(s, d.newHistory())
	wherryv1.RegisterStatusServer(s, d.status)
	wherryv1.RegisterRoutesServer(s, &routelist.Server{
		Store: d.raft, Compiled: d.routes.Compiled, Identify: d.users.Call, Authorize: d.api.Authorize,
	})
	wherryv1.RegisterDiagnosticsServer(s, d.newDiagnostics())
	d.health = grpcapi.NewHealth(d.replica.Current, d.replica.Alive)
	healthv1.RegisterHealthServer(s, d.health)
	descriptors.Register(s)
	return s
}

// trustUser exempts the connection of an authenticated request from the budget of untrusted connections. Every pod has a valid token,
// so the user also needs a role.
func (d *controld) trustUser(ctx context.Context, u api.User) {
	if u.Has(pki.NodesGroup) || u.Has(pki.MembersGroup) {
		d.flight.Untrusted().TrustMachine(ctx)
		return
	}
	d.flight.Untrusted().Trust(ctx, func() bool { return d.api.HasRole(u) })
}

// trustMembers returns the authentication of the Raft service, which exempts the connections of members likewise.
func (d *controld) trustMembers(members *pki.Verifier) func(context.Context) error {
	authenticate := peers.OnlyMembers(members)
	return func(ctx context.Context) error {
		err := authenticate(ctx)
		if err == nil {
			d.flight.Untrusted().TrustMachine(ctx)
		}
		return err
	}
}
