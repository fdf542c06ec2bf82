package descriptors

import (
	"bytes"
	"context"
	"net"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	v1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// ask opens a reflection stream to a server with a public service and a service of the daemons.
func ask(t *testing.T) v1.ServerReflection_ServerReflectionInfoClient {
	t.Helper()
	lis := bufconn.Listen(1 << 20)
	srv := grpc.NewServer()
	wherryv1.RegisterResourcesServer(srv, wherryv1.UnimplementedResourcesServer{})
	internalv1.RegisterNodesServer(srv, internalv1.UnimplementedNodesServer{})
	Register(srv)
	testkit.Serve(t, srv, lis)
	cc, err := grpc.NewClient("passthrough:///x", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return lis.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	s, err := v1.NewServerReflectionClient(cc).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestReflection(t *testing.T) {
	s := ask(t)
	call := func(req *v1.ServerReflectionRequest) *v1.ServerReflectionResponse {
		if err := s.Send(req); err != nil {
			t.Fatal(err)
		}
		resp, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	var names []string
	list := call(&v1.ServerReflectionRequest{MessageRequest: &v1.ServerReflectionRequest_ListServices{}})
	for _, svc := range list.GetListServicesResponse().GetService() {
		names = append(names, svc.GetName())
	}
	public := []string{"grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection", "wherry.v1.Resources"}
	if !slices.Equal(names, public) {
		t.Errorf("services = %v, want %v", names, public)
	}
	for symbol, file := range map[string]string{
		"wherry.v1.Resources":                                           "wherry/v1/resources.proto",
		"grpc.health.v1.Health":                                         "grpc/health/v1/health.proto",
		"grpc.reflection.v1.ServerReflection":                           "grpc/reflection/v1/reflection.proto",
		"google.rpc.BadRequest":                                         "google/rpc/error_details.proto",
		"k8s.io.api.core.v1.Pod":                                        "k8s.io/api/core/v1/generated.proto",
		"k8s.io.api.apps.v1.Deployment":                                 "k8s.io/api/apps/v1/generated.proto",
		"k8s.io.kube_aggregator.pkg.apis.apiregistration.v1.APIService": "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/generated.proto",
		"k8s.io.apimachinery.pkg.runtime.Unknown":                       "k8s.io/apimachinery/pkg/runtime/generated.proto",
		"k8s.io.apimachinery.pkg.apis.meta.v1.Status":                   "k8s.io/apimachinery/pkg/apis/meta/v1/generated.proto",
	} {
		resp := call(&v1.ServerReflectionRequest{
			MessageRequest: &v1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: symbol},
		})
		if !slices.Contains(files(t, resp), file) {
			t.Errorf("%s: %v, want %s", symbol, resp, file)
		}
	}
	resp := call(&v1.ServerReflectionRequest{
		MessageRequest: &v1.ServerReflectionRequest_FileByFilename{FileByFilename: "k8s.io/api/batch/v1/generated.proto"},
	})
	if len(files(t, resp)) == 0 {
		t.Errorf("file by name: %v", resp)
	}
	resp = call(&v1.ServerReflectionRequest{
		MessageRequest: &v1.ServerReflectionRequest_FileByFilename{FileByFilename: "wherry/v1/resources.proto"},
	})
	const comment = "Get returns one object or subresource."
	if !bytes.Contains(bytes.Join(resp.GetFileDescriptorResponse().GetFileDescriptorProto(), nil), []byte(comment)) {
		t.Errorf("resources.proto lacks the comment %q", comment)
	}
	for _, request := range []*v1.ServerReflectionRequest{
		{MessageRequest: &v1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "no.such.Thing"}},
		{MessageRequest: &v1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "wherry.internal.v1.Nodes"}},
		{MessageRequest: &v1.ServerReflectionRequest_FileByFilename{FileByFilename: "wherry/internal/v1/nodes.proto"}},
	} {
		if resp := call(request); resp.GetErrorResponse() == nil {
			t.Errorf("%v: got %v, want an error", request, files(t, resp))
		}
	}
}

// files returns the paths of the files in a response.
func files(t *testing.T, resp *v1.ServerReflectionResponse) []string {
	t.Helper()
	var paths []string
	for _, raw := range resp.GetFileDescriptorResponse().GetFileDescriptorProto() {
		var fd descriptorpb.FileDescriptorProto
		if err := proto.Unmarshal(raw, &fd); err != nil {
			t.Fatal(err)
		}
		paths = append(paths, fd.GetName())
	}
	return paths
}

// Reflection needs no credentials.
func TestLongSymbolsAreNotSearched(t *testing.T) {
	s := ask(t)
	dots := strings.Repeat(".", 400<<10)
	for _, req := range []*v1.ServerReflectionRequest{
		{MessageRequest: &v1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: dots}},
		{MessageRequest: &v1.ServerReflectionRequest_AllExtensionNumbersOfType{AllExtensionNumbersOfType: dots}},
	} {
		cost.Bound(t, func() {
			if err := s.Send(req); err != nil {
				t.Fatal(err)
			}
			if resp, err := s.Recv(); err != nil || resp.GetErrorResponse() == nil {
				t.Errorf("the search returns %v and the refusal %v, want only a refusal", err, resp.GetErrorResponse())
			}
		})
	}
}
