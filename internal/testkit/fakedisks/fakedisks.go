// Package fakedisks stands in for nodes that list the copies on their disks.
package fakedisks

import (
	"context"
	"io"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Disk is one node.
type Disk struct {
	internalv1.NodeClient

	Copies []*internalv1.ListCopiesResponse
	// Volumes has the bytes of each volume with data.
	Volumes map[string]int64
	Deleted []*corev1.PersistentVolume
	// Directories has the state of each path.
	Directories map[string]*internalv1.InspectDirectoryResponse
	// Away makes calls fail at once, and Hangs makes them wait until their context ends.
	Away, Hangs bool
}

// ListCopies implements internalv1.NodeClient.
func (d *Disk) ListCopies(
	ctx context.Context, _ *internalv1.ListCopiesRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[internalv1.ListCopiesResponse], error) {
	return &stream[internalv1.ListCopiesResponse]{left: d.Copies}, d.reach(ctx)
}

func (d *Disk) reach(ctx context.Context) error {
	switch {
	case d.Away:
		return apierr.Unavailable("no session")
	case d.Hangs:
		<-ctx.Done()
		return ctx.Err()
	default:
		return nil
	}
}

type stream[T any] struct {
	grpc.ClientStream
	left []*T
}

func (s *stream[T]) Recv() (*T, error) {
	if len(s.left) == 0 {
		return nil, io.EOF
	}
	next := s.left[0]
	s.left = s.left[1:]
	return next, nil
}

// Nodes has the disks by the names of their nodes. Do not change it during a call.
type Nodes map[string]*Disk

// Client returns the client of a node.
func (n Nodes) Client(node string) internalv1.NodeClient { return n[node] }

// ClientFor is like Client.
func (n Nodes) ClientFor(node, _ string) internalv1.NodeClient { return n[node] }

// Responsive reports whether a node is not away.
func (n Nodes) Responsive(node string) bool { return n[node] != nil && !n[node].Away }
