// Package descriptors provides gRPC server reflection. It describes the public services with their comments, and the
// messages that are sent inside google.protobuf.Any, so that clients such as grpcurl need no .proto files.
package descriptors

import (
	_ "embed"
	"fmt"
	"maps"
	"strings"
	"sync"

	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	v1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	v1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// set is the descriptor set that `make generate` makes: the files that scripts/protos.sh collects.
//
//go:embed descriptors.binpb
var set []byte

// Register adds the reflection service to s, in the versions v1 and v1alpha, which older clients
// use. The descriptor set is decoded only when a client first asks for one of its messages.
func Register(s reflection.GRPCServer) {
	opts := reflection.ServerOptions{
		Services:           publicServices{s},
		DescriptorResolver: newResolver(),
		ExtensionResolver:  new(protoregistry.Types), // the API has no extensions
	}
	v1.RegisterServerReflectionServer(s, reflection.NewServerV1(opts))
	v1alpha.RegisterServerReflectionServer(s, reflection.NewServer(opts))
}

// publicServices leaves out the services of the daemons.
type publicServices struct {
	all reflection.ServiceInfoProvider
}

// GetServiceInfo implements reflection.ServiceInfoProvider.
func (p publicServices) GetServiceInfo() map[string]grpc.ServiceInfo {
	services := maps.Clone(p.all.GetServiceInfo())
	maps.DeleteFunc(services, func(name string, _ grpc.ServiceInfo) bool {
		return !strings.HasPrefix(name, "wherry.v1.") && !strings.HasPrefix(name, "grpc.")
	})
	return services
}

// resolver knows only the set and gRPC's own services. The descriptors that the program links have no
// comments, and include those of the daemons.
type resolver struct {
	files func() (*protoregistry.Files, error)
}

func newResolver() *resolver { return &resolver{files: sync.OnceValues(decode)} }

func decode() (*protoregistry.Files, error) {
	var fds descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(set, &fds); err != nil {
		return nil, fmt.Errorf("embedded descriptor set: %w", err)
	}
	files, err := protodesc.NewFiles(&fds)
	if err != nil {
		return nil, fmt.Errorf("embedded descriptor set: %w", err)
	}
	for _, file := range []protoreflect.FileDescriptor{
		healthv1.File_grpc_health_v1_health_proto,
		v1.File_grpc_reflection_v1_reflection_proto,
		v1alpha.File_grpc_reflection_v1alpha_reflection_proto, //nolint:staticcheck // older clients use it
	} {
		if err := files.RegisterFile(file); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// FindFileByPath returns a file by its path, such as wherry/v1/pods.proto.
func (r *resolver) FindFileByPath(path string) (protoreflect.FileDescriptor, error) {
	files, err := r.files()
	if err != nil {
		return nil, err
	}
	return files.FindFileByPath(path)
}

// maxName is far longer than any name in the set. The registry looks up each prefix that ends at a dot, which takes quadratic time.
const maxName = 1024

// FindDescriptorByName returns a message, service, method or other descriptor by its full name.
func (r *resolver) FindDescriptorByName(name protoreflect.FullName) (protoreflect.Descriptor, error) {
	if len(name) > maxName {
		return nil, protoregistry.NotFound
	}
	files, err := r.files()
	if err != nil {
		return nil, err
	}
	return files.FindDescriptorByName(name)
}
