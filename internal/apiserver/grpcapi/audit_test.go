package grpcapi_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

type purging struct {
	wherryv1.UnimplementedVolumesServer
}

func (purging) PurgeVolumes(_ *wherryv1.PurgeVolumesRequest, stream wherryv1.Volumes_PurgeVolumesServer) error {
	removed := &wherryv1.DeletedVolume{Namespace: "shop", Claim: "old", Volume: "pvc-a", Node: "n1"}
	return stream.Send(&wherryv1.PurgeVolumesResponse{Entry: &wherryv1.PurgeVolumesResponse_Removed{Removed: removed}})
}

func drain[Response any](stream grpc.ServerStreamingClient[Response], err error) {
	for err == nil {
		_, err = stream.Recv()
	}
}

func TestAuditNamesTheDataOfVolumes(t *testing.T) {
	log := make(lines, 100)
	auditor := grpcapi.Auditor{Log: audit.New(log, audit.AllMetadata(), local(t).api.Log()), User: asAdmin}
	volumes := wherryv1.NewVolumesClient(testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterVolumesServer(s, purging{}) },
		grpc.ChainStreamInterceptor(auditor.Stream)))
	drain(volumes.ExportVolume(t.Context(), &wherryv1.ExportVolumeRequest{Namespace: "shop", Claim: "data"}))
	drain(volumes.PurgeVolumes(t.Context(), &wherryv1.PurgeVolumesRequest{AllNamespaces: true}))
	entries := log.completed()
	for _, want := range []string{
		`"resource":"persistentvolumeclaims","namespace":"shop","name":"data"`, `"wherry.dev/purged":"shop/old pvc-a@n1"`,
	} {
		if !strings.Contains(entries, want) {
			t.Errorf("the audit log has %s, want %s", entries, want)
		}
	}
}

// The token of a Secret becomes valid again when its owner writes it back, which can happen between two checks of one call.
func TestNoCallSucceedsWithoutAUserInItsEvent(t *testing.T) {
	c := local(t)
	log := make(lines, 100)
	notValidYet := func(context.Context) (api.User, error) { return api.User{}, apierr.Unauthorized("") }
	auditor := grpcapi.Auditor{Log: audit.New(log, audit.AllMetadata(), c.api.Log()), Catalog: c.api.Codec().Catalog(), User: notValidYet}
	conn := testkit.GRPC(t, func(s *grpc.Server) {
		wherryv1.RegisterResourcesServer(s, grpcapi.NewService(c.api, asAdmin))
		wherryv1.RegisterVolumesServer(s, purging{})
	}, grpc.ChainUnaryInterceptor(auditor.Unary), grpc.ChainStreamInterceptor(auditor.Stream))

	if _, err := wherryv1.NewResourcesClient(conn).List(t.Context(), &wherryv1.ListRequest{Target: maps("")}); err == nil {
		t.Error("the list has succeeded")
	}
	drain(wherryv1.NewVolumesClient(conn).PurgeVolumes(t.Context(), &wherryv1.PurgeVolumesRequest{AllNamespaces: true}))
	if entries := log.completed(); strings.Count(entries, `"code":401`) != 2 {
		t.Errorf("the audit log has %s, want two refusals", entries)
	}
}

// silentShell reads an exec's start and its first input, and sends nothing.
type silentShell struct {
	wherryv1.UnimplementedPodsServer
	running chan struct{}
}

func (s silentShell) Exec(stream grpc.BidiStreamingServer[wherryv1.ExecRequest, wherryv1.ExecResponse]) error {
	for range 2 {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	close(s.running)
	<-stream.Context().Done()
	return nil
}

func TestSilentExecIsAuditedWhileItRuns(t *testing.T) {
	c := local(t)
	log := make(lines, 100)
	auditor := grpcapi.Auditor{Log: audit.New(log, audit.AllMetadata(), c.api.Log()), Catalog: c.api.Codec().Catalog(), User: asAdmin}
	shell := silentShell{running: make(chan struct{})}
	conn := testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterPodsServer(s, shell) }, grpc.ChainStreamInterceptor(auditor.Stream))
	stream, err := wherryv1.NewPodsClient(conn).Exec(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	start := &wherryv1.ExecStart{Namespace: "shop", Pod: "db", Command: []string{"sh"}, Stdin: true}
	for _, request := range []*wherryv1.ExecRequest{
		{Request: &wherryv1.ExecRequest_Start{Start: start}},
		{Request: &wherryv1.ExecRequest_Stdin{Stdin: []byte("id\n")}},
	} {
		if err := stream.Send(request); err != nil {
			t.Fatal(err)
		}
	}
	<-shell.running
	if len(log) != 1 {
		t.Fatalf("the audit log has %d entries, want 1", len(log))
	}
	if entry := <-log; !strings.Contains(entry, "ResponseStarted") || !strings.Contains(entry, `"name":"db"`) {
		t.Errorf("the audit log has %s, want the start of the exec in the pod db", entry)
	}
}
