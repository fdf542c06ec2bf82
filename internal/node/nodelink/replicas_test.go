package nodelink

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// recordServer answers ChangeReplica by the name of the volume.
type recordServer struct {
	internalv1.UnimplementedNodesServer
}

func (recordServer) ChangeReplica(_ context.Context, r *internalv1.ChangeReplicaRequest) (*internalv1.ChangeReplicaResponse, error) {
	switch r.GetVolume() {
	case "changed":
		return &internalv1.ChangeReplicaResponse{Replication: r.GetStored()}, nil
	case "refused":
		return &internalv1.ChangeReplicaResponse{Replication: r.GetStored(), Refusal: "no"}, nil
	case "conflict":
		return &internalv1.ChangeReplicaResponse{Replication: r.GetStored(), Refusal: "no", Conflict: true}, nil
	}
	return nil, apierr.Unavailable("no leader")
}

func TestOnlyAMadeChangeIsASuccess(t *testing.T) {
	l := New(Config{})
	l.sessions.primary = &session{conn: testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodesServer(s, recordServer{}) })}
	for _, c := range []struct {
		volume string
		epoch  uint64
		err    error
	}{
		{"changed", 7, nil},
		{"refused", 7, replicas.ErrRefused},
		{"conflict", 7, replicas.ErrConflict},
		{"unanswered", 0, apierr.ErrUnavailable},
	} {
		r, err := l.API.ChangeReplica(t.Context(), c.volume, "X", replicas.Change{Stored: replicas.Record{Epoch: 7}})
		if r.Epoch != c.epoch || !errors.Is(err, c.err) {
			t.Errorf("%s: epoch %d, error %v; want %d, %v", c.volume, r.Epoch, err, c.epoch, c.err)
		}
	}
}
