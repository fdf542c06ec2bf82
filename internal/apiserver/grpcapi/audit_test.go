package grpcapi_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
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
